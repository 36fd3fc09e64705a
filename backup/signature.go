package backup

import (
	"context"
	"crypto/subtle"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"maps"
	"strings"

	"github.com/scloudstack/pharos/store"
)

// signatureHeader tells the versions that Pharos has written from those of others with the same credentials. Its value is
// MD5.NOTE.TAG. Copies of a version keep it.
const signatureHeader = "X-Amz-Meta-Pharos-Signature"

func (k Key) signature(key string, sum, note []byte) string {
	signed := hex.EncodeToString(sum) + "." + base64.RawURLEncoding.EncodeToString(note)
	return fmt.Sprintf("%s.%x", signed, k.tag("version "+key, []byte(signed)))
}

// Signed returns the MD5 and the note with which an object was signed, and whether its signature is valid.
func (k Key) Signed(o store.Object) (sum, note []byte, valid bool) {
	found := o.Header[signatureHeader]
	fields := strings.Split(found, ".")
	if len(fields) != 3 {
		return nil, nil, false
	}
	sum, _ = hex.DecodeString(fields[0]) // after an error, the signatures differ
	note, _ = base64.RawURLEncoding.DecodeString(fields[1])
	return sum, note, subtle.ConstantTimeCompare([]byte(found), []byte(k.signature(o.Key, sum, note))) == 1
}

// Signing returns a store that signs the objects that are put into a bucket. Unless note is nil, it returns up to 1,000
// bytes for each signature, or an error that prevents the write.
func (k Key) Signing(s store.Store, note func() ([]byte, error)) store.Store {
	if !s.IsBucket() {
		return s
	}
	return signing{s, k, note}
}

type signing struct {
	store.Store
	key  Key
	note func() ([]byte, error)
}

func (s signing) Put(ctx context.Context, w store.Write) (_ store.Object, err error) {
	var note []byte
	if s.note != nil {
		if note, err = s.note(); err != nil {
			return store.Object{}, err
		}
	}
	header := map[string]string{signatureHeader: s.key.signature(w.Key, w.MD5, note)}
	maps.Copy(header, w.Header)
	w.Header = header
	return s.Store.Put(ctx, w)
}
