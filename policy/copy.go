package policy

import (
	"fmt"
	"time"
)

// Copy is the copy of a dataset from the site that serves its service to the site that is to serve it.
type Copy struct {
	Dataset string `json:"dataset"`
	From    SiteID `json:"from"`
	To      SiteID `json:"to"`
}

func (c Copy) String() string { return fmt.Sprintf("%s from %s to %s", c.Dataset, c.From, c.To) }

// Key returns the key of the entries of KindCopy and KindCopyRequest.
func (c Copy) Key() string { return c.Dataset + "/" + string(c.To) }

// CopyRequest is the value of KindCopyRequest.
type CopyRequest struct {
	From SiteID `json:"from"`
}

// CopyState is the value of KindCopy: the last complete copy of a dataset to a site.
type CopyState struct {
	From       SiteID    `json:"from"`
	CompleteTo time.Time `json:"complete_to,omitzero"` // all earlier changes are copied; zero if no run was complete
	Until      time.Time `json:"until,omitzero"`       // from then on, the copy is too old for a return
	Request    Stamp     `json:"request,omitzero"`     // the last request whose run has ended
	Failure    string    `json:"failure,omitempty"`    // why that run was not complete; "" if it was
}
