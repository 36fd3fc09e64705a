package transfer

import "time"

// Failure is a failed exchange with a secondary.
type Failure struct {
	Reason Reason    `json:"reason"`
	At     time.Time `json:"at"`
}

// Reason is the cause of a Failure.
type Reason string

// The causes of failures.
const (
	Unsigned       Reason = "unsigned"        // the request needs a signature
	WrongKey       Reason = "wrong-key"       // another name or algorithm than in tsig_file
	WrongSignature Reason = "wrong-signature" // another secret than in tsig_file
	WrongTime      Reason = "wrong-time"      // the clocks differ too much for TSIG
	KeyUnread      Reason = "key-unread"      // this node could not read tsig_file
	NotOffered     Reason = "not-offered"     // this node does not have the newest version
	Busy           Reason = "busy"            // too many transfers were running
	Interrupted    Reason = "interrupted"     // the connection failed during the transfer
	NotifyRejected Reason = "notify-rejected" // the secondary answered NOTIFY with an error

	notAllowed Reason = "not-allowed" // the client is no secondary of the zone
)

// Text returns a clause about the secondary, such as "its last request had no TSIG signature".
func (r Reason) Text() string {
	switch r {
	case Unsigned:
		return "its last request had no TSIG signature"
	case WrongKey:
		return "its last request had a wrong TSIG key name or algorithm"
	case WrongSignature:
		return "its last request had a wrong TSIG signature"
	case WrongTime:
		return "its clock and the node's differ too much for TSIG"
	case KeyUnread:
		return "it asked a node that can't read tsig_file"
	case NotOffered:
		return "it asked a node without the newest version"
	case Busy:
		return "its last request found too many transfers running"
	case Interrupted:
		return "its last transfer was interrupted"
	case NotifyRejected:
		return "it rejected the last NOTIFY"
	}
	return string(r) // of a later release
}
