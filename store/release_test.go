package store

import (
	"bytes"
	"encoding/json"
	"testing"

	"github.com/scloudstack/pharos/integration/testkit"
)

func TestFieldsOfReleases(t *testing.T) {
	testkit.KeepsFields(t, map[string]any{
		"call": call{}, "reply": reply{}, "lease": leaseFields{}, "upload": uploadRecord{},
	})
}

func TestFramesOfReleases(t *testing.T) {
	frame := bytes.NewReader(testkit.Frozen(t, "call-protocol-1.bin", func() []byte {
		return check(encodeMessage(call{Store: "files", Key: []byte("a\xff"), Range: Range{Offset: 2, Length: 3}}))
	}))
	var c call
	kind, length, err := readFrameHeader(frame)
	if err == nil {
		err = readMessage(frame, length, &c)
	}
	if err != nil || kind != messageFrame || c.Store != "files" || string(c.Key) != "a\xff" || c.Range != (Range{Offset: 2, Length: 3}) {
		t.Errorf("found %+v, %v", c, err)
	}
}

func TestRewriteKeepsLaterFields(t *testing.T) {
	type orders struct {
		Paused bool `json:"paused,omitempty"`
		Run    int  `json:"run,omitempty"`
	}
	for former, want := range map[string]string{
		``:                                  `{"run":2}`,
		`another text`:                      `{"run":2}`,
		`{"paused":true,"run":1}`:           `{"run":2}`,
		`{"run":0}`:                         `{"run":2}`,
		`{"z":[1e3],"paused":true,"a":"b"}`: `{"a":"b","run":2,"z":[1e3]}`,
	} {
		if got, err := Rewrite(json.RawMessage(former), orders{Run: 2}); err != nil || string(got) != want {
			t.Errorf("%s: found %s, %v, expected %s", former, got, err, want)
		}
	}
}
