package api

import (
	"fmt"
	"time"

	"github.com/scloudstack/pharos/policy"
	"github.com/scloudstack/pharos/policy/words"
)

// Duration is a time.Duration with a short text form, such as "10m".
type Duration time.Duration

// String returns the shortest exact form, such as "10m" or "1h30m".
func (d Duration) String() string { return words.Exact(time.Duration(d)) }

// MarshalText implements encoding.TextMarshaler.
func (d Duration) MarshalText() ([]byte, error) { return []byte(d.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (d *Duration) UnmarshalText(text []byte) error {
	v, err := time.ParseDuration(string(text))
	if err != nil { // the configuration allows days too
		v, err = policy.ParseDuration(string(text))
	}
	if err != nil {
		return fmt.Errorf("%q is not a duration: expected one like 30s, 10m or 2h", text)
	}
	*d = Duration(v)
	return nil
}
