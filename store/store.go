package store

import (
	"context"
	"crypto/md5"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"iter"
	"strings"
	"time"
)

// Folder is the prefix of the objects that Pharos keeps in a store for itself: leases, the trash, temporary files.
// List skips them unless its prefix begins with Folder.
const Folder = ".pharos/"

// Leases is the prefix of the leases in a store.
const Leases = Folder + "lease/"

// Generations is the prefix of the objects that show whether a store has gone back in time. A directory
// writes them to its disk at once: otherwise a loss of power would look the same.
const Generations = Folder + "generation/"

// Runs and Restores are the prefixes of the markers of copies and of unfinished restores. They name no files. In a
// directory, all users can read them: a backup or a restore can have another user than the node.
const (
	Runs     = Folder + "runs/"
	Restores = Folder + "restoring/"
)

// Absent is the condition of a write that must not replace an object.
const Absent = "*"

// Displace is like Absent, but the write also removes a link, file or empty folder that is in the
// way of its key. Only directories support it.
const Displace = "**"

// Aside is the condition of a write that stores its object without showing it. Object.Version of the
// result is the ID of an upload: finishing that without parts gives the object its key. Only directories support it.
const Aside = "*aside"

// Unheld is the condition of a write that fails with ErrChanged during Hold. Only directories support it.
const Unheld = "*unheld"

// Errors that callers distinguish. They are wrapped with the store, the key and the cause.
var (
	ErrNotFound    = errors.New("not found")
	ErrChanged     = errors.New("changed by another writer") // the object does not have the expected ETag
	ErrKey         = errors.New("the store cannot have this key")
	ErrCredentials = errors.New("wrong credentials or missing permission")
	ErrBucket      = errors.New("the bucket does not exist")
	ErrClock       = errors.New("this node's clock differs too much from the store's")
	ErrFull        = errors.New("the store is full")
	ErrReadOnly    = errors.New("the store is read-only")
	ErrRejected    = errors.New("the server rejects such a request")        // another attempt is useless
	ErrUnavailable = errors.New("the proxy of the store reaches no server") // or a node is unreachable, or a request stalls
)

// ErrInTheWay is the ErrKey of a directory that could have the key after something else was removed.
var ErrInTheWay = fmt.Errorf("%w: a file, link or folder is in the way", ErrKey)

// ErrArchived is the ErrCredentials of an object that nobody may read, because its storage class is offline.
var ErrArchived error = &remoteError{
	"the object is in an archive class: restore it with 'aws s3api restore-object', and exclude its folder from the lifecycle rule", ErrCredentials,
}

// UnlistedError is the error of an object, or of all objects in a folder, that a listing leaves out.
type UnlistedError struct {
	Key string // as far as it is known
	Err error
}

func (e *UnlistedError) Error() string { return e.Err.Error() }

func (e *UnlistedError) Unwrap() error { return e.Err }

// Object is an object of a store.
type Object struct {
	Key  string
	Size int64 // bytes
	// ETag changes with the content. S3 derives it from the MD5 of the content. See Hashed.
	ETag string
	// Modified is the time of the last change, by this node's clock. For a copy, that is when it was written.
	Modified time.Time
	// Header has the content type, other HTTP headers of the object, and user metadata as X-Amz-Meta-NAME.
	// That of a file has ModeHeader.
	// Listings leave it nil.
	Header map[string]string
	// Encryption is the method with which the server encrypts the object, or empty. Listings leave it empty.
	Encryption string
	// Version is the ID of this version, or empty if the store has no versions. Listings leave it empty.
	Version string
	// Expires reports that a lifecycle rule will delete the object. Listings leave it false.
	Expires bool  `json:",omitzero"`
	Entry   Entry `json:",omitzero"`
}

// Hashed reports whether the ETag was derived from the content. The ETag of a file that another program wrote is
// derived from its size and times.
func (o Object) Hashed() bool { return !strings.HasPrefix(o.ETag, statePrefix) }

// MD5 returns the checksum of the content, or nil if the ETag is none. On some servers it only
// looks like a checksum: see ETagsAreSums.
func (o Object) MD5() []byte {
	sum, err := hex.DecodeString(o.ETag)
	if err != nil || len(sum) != md5.Size || strings.HasPrefix(o.Encryption, "aws:kms") {
		return nil
	}
	return sum
}

// Range selects a part of an object to read.
type Range struct {
	Offset int64
	Length int64  // 0: to the end
	ETag   string // the expected version, or "" for any
	// Growing accepts a file that only grows since then, such as a log that is written all the time, and returns its former
	// content. If the file is also changed in place, that may be a mixture.
	Growing bool
}

// Write is a new object.
type Write struct {
	Key    string
	Body   io.Reader // can be sent again after a failure if it is an io.Seeker
	Size   int64
	MD5    []byte // of the body; nil if not known
	Header map[string]string
	// If is the condition of the write: the ETag of the object that it replaces, Absent, or "" for none.
	If string
	// Replaces is the version that is deleted after the write, if the store still has it; empty to keep all versions.
	Replaces string
	// KeepsContent gives the file with the ETag If only the header, with its attributes. The write has no body.
	// Only trees support it. The error is ErrRejected if the content must be written again.
	KeepsContent bool
}

// Upload is a multipart upload that is neither completed nor aborted.
type Upload struct {
	Key     string
	ID      string
	Started time.Time
}

// Part is a part of a multipart upload.
type Part struct {
	Number int   // from 1
	Offset int64 // of the part in the object; not known of listed parts
	Size   int64
	ETag   string // MD5 of the part in hexadecimal
}

// Features are the abilities of a store that depend on its server or file system.
type Features struct {
	ConditionalWrites  bool `json:"conditional_writes"`  // of single objects
	ConditionalUploads bool `json:"conditional_uploads"` // of multipart uploads
	Checksums          bool `json:"checksums"`           // a body that does not match its MD5 is rejected
	PlainETags         bool `json:"plain_etags"`         // the ETag of an object is its MD5. Encryption can prevent that
	Versioning         bool `json:"versioning"`          // overwritten and deleted objects stay available
	// Lock reports that a locked version could not be deleted. It is only tested in a bucket with a Lock.
	Lock bool `json:"lock,omitzero"`
	// DefaultRetention reports that the bucket locks every new version, also those of leases.
	DefaultRetention bool `json:"default_retention,omitzero"`
}

// Store is a bucket or a directory. All methods can be called concurrently.
type Store interface {
	// String names the store for messages.
	String() string
	// IsBucket reports whether an S3 server has the store. The order of its listings and the meaning
	// of its ETags then depend on that server.
	IsBucket() bool
	// IsTree reports whether folders and links are objects too: see Tree.
	IsTree() bool
	// List returns the objects whose keys begin with prefix and follow after. A directory lists them in the byte order of
	// their keys. A bucket has the order of its server: SeaweedFS lists a/b before a.txt.
	// It continues after an UnlistedError and ends after any other. A listing without an error is complete,
	// unless the server is faulty: see MayOmitObjects.
	List(ctx context.Context, prefix, after string) iter.Seq2[Object, error]
	Stat(ctx context.Context, key string) (Object, error)
	// Open reads an object. The reader fails with ErrChanged if the object changes meanwhile; see Range.Growing.
	Open(ctx context.Context, key string, r Range) (io.ReadCloser, Object, error)
	Put(ctx context.Context, w Write) (Object, error)
	// Copy copies an object within the store, without reading it, if it still has this ETag.
	Copy(ctx context.Context, from Object, to string) error
	// Delete deletes an object if it has the given ETag. An absent object is no error.
	Delete(ctx context.Context, key, etag string) error

	StartUpload(ctx context.Context, key string, header map[string]string) (Upload, error)
	PutPart(ctx context.Context, u Upload, p Part, body io.Reader) (Part, error)
	// Parts returns the uploaded parts in their order.
	Parts(ctx context.Context, u Upload) ([]Part, error)
	// FinishUpload creates the object from the parts under the condition of Write.If.
	FinishUpload(ctx context.Context, u Upload, parts []Part, condition string) (Object, error)
	AbortUpload(ctx context.Context, u Upload) error
	// Uploads returns the uploads whose keys begin with prefix: a whole key, or a folder that ends with "/", or "".
	Uploads(ctx context.Context, prefix string) ([]Upload, error)

	// PartSize returns the size of the first part of an object that was uploaded in parts, or 0 if it is not known.
	PartSize(ctx context.Context, key string) (int64, error)
	// Versioned reports whether all overwritten and deleted objects stay available in the store itself.
	Versioned(ctx context.Context) (bool, error)
	// Sync returns when all finished writes survive a power failure. Before that, a write can be lost, but only as a whole.
	Sync(ctx context.Context) error
}
