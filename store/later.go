package store

import (
	"encoding/json"
	"errors"
	"maps"
)

// ErrLaterRelease is the error of data in a format that this release must neither read nor replace.
var ErrLaterRelease = errors.New("it was written by a later release: upgrade Pharos on this node")

// Rewrite returns the JSON object for value that replaces the text former. It keeps the fields of former that T does
// not have, because a later release may have added them. Fields are sorted, so the result is the same in all releases.
func Rewrite[T any](former []byte, value T) ([]byte, error) {
	var all map[string]json.RawMessage
	var decoded T
	if json.Unmarshal(former, &all) != nil || json.Unmarshal(former, &decoded) != nil {
		all = nil // there is nothing to keep
	}
	known, err := fieldsOf(decoded)
	fields, errValue := fieldsOf(value)
	if err := errors.Join(err, errValue); err != nil {
		return nil, err
	}
	maps.DeleteFunc(all, func(name string, _ json.RawMessage) bool { return known[name] != nil || fields[name] != nil })
	maps.Copy(fields, all)
	return json.Marshal(fields)
}

func fieldsOf(value any) (fields map[string]json.RawMessage, err error) {
	text, err := json.Marshal(value)
	if err == nil {
		err = json.Unmarshal(text, &fields)
	}
	return fields, err
}
