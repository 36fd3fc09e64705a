package rollover

import (
	"bytes"
	"encoding/base64"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/miekg/dns"

	"github.com/scloudstack/pharos/policy/words"
)

const zone = "shop.example."

// keys returns a key for each letter.
func keys(letters string) (list []PublicKey) {
	for _, letter := range []byte(letters) {
		list = append(list, PublicKey{257, dns.ED25519, base64.StdEncoding.EncodeToString(bytes.Repeat([]byte{letter}, 32))})
	}
	return list
}

// history changes a zone whose DNSKEY records have a TTL of 1 h, its other records 4 h, and its DS records 24 h.
type history struct {
	Tracker
	now time.Time
}

// serve takes a step on all servers at once.
func (h *history) serve(letters string) *history { return h.serveWith(letters, time.Hour) }

// alone takes a step only on this node.
func (h *history) alone(letters string) *history {
	h.Serve(map[string]Served{zone: {keys(letters), time.Hour, 4 * time.Hour}}, h.now)
	return h
}

// other sets the keys of the only other server; "?" if it does not answer.
func (h *history) other(letters string) *history {
	h.SetServers(zone, []Server{{"ns2", words.Each(keys(letters), PublicKey.Tag), letters != "?"}}, h.now)
	return h
}

func (h *history) serveWith(letters string, keyTTL time.Duration) *history {
	h.Serve(map[string]Served{zone: {keys(letters), keyTTL, 4 * time.Hour}}, h.now)
	return h.other(letters)
}

func (h *history) ds(letters string) *history {
	var records []*dns.DS
	for _, k := range keys(letters) {
		ds := k.record(zone).ToDS(dns.SHA384)
		ds.Hdr.Ttl, ds.Digest = 86400, strings.ToUpper(ds.Digest)
		records = append(records, ds)
	}
	h.SetDS(zone, records, nil, h.now)
	return h
}

func (h *history) wait(hours time.Duration) *history {
	h.now = h.now.Add(hours * time.Hour)
	return h
}

func signed() *history { return (&history{now: time.Unix(1.8e9, 0).UTC()}).serve("a").ds("a").wait(99) }
func moved() *history  { return signed().serve("ab").wait(1).serve("ba") }

func TestCheck(t *testing.T) {
	for name, tc := range map[string]struct {
		history    *history
		next, want string
	}{
		"first key":                    {new(history), "a", ""},
		"no change":                    {signed(), "a", ""},
		"append":                       {signed(), "ab", ""},
		"prepend":                      {signed(), "ba", "not published yet"},
		"replace":                      {signed(), "b", "not published yet"},
		"move early":                   {signed().serve("ab"), "ba", "DNSKEY records without it: wait until 2027-01-19 12:00:00 UTC"},
		"move":                         {signed().serve("ab").wait(1), "ba", ""},
		"a reload restarts no wait":    {signed().serve("ab").wait(1).serve("ab"), "ba", ""},
		"TTL lowered just before":      {signed().serveWith("a", 9*time.Hour).serve("a").serve("ab").wait(8), "ba", "DNSKEY records without it"},
		"unchanged after an emergency": {signed().serve("ba"), "ba", ""},
		"move back":                    {moved(), "ab", ""},
		"give up":                      {signed().serve("ab"), "a", ""},
		"move and remove":              {signed().serve("ab").ds("b").wait(99), "b", "still signs the answers"},
		"remove with DS":               {moved().wait(99).ds("ab"), "b", "the DS record at the parent refers to it"},
		"remove with cached DS":        {moved().wait(99).ds("b").wait(23).ds("b"), "b", "may have its DS record"},
		"remove with cached answers":   {signed().serve("ab").ds("b").wait(99).serve("ba").wait(3), "b", "answers with its signatures"},
		"remove after the first DS":    {new(history).serve("ab").serve("ba").wait(99).ds("b").wait(23), "b", "may have its DS record"},
		"remove":                       {moved().ds("b").wait(24), "b", ""},
		"unsign with DS":               {signed(), "", "the parent has a DS record"},
		"unsign with cached DS":        {signed().ds("").wait(23), "", "may have its DS record"},
		"unsign":                       {signed().ds("").wait(24), "", ""},
		"a server lacks the key":       {signed().alone("ab").wait(99).other("a"), "ba", "ns2 may not publish it yet"},
		"a server does not answer":     {signed().alone("ab").wait(99).other("?"), "ba", "ns2 may not publish it yet"},
		"a server got it just now":     {signed().alone("ab").wait(99).other("ab"), "ba", "DNSKEY records without it"},
		"a server got it long ago":     {signed().alone("ab").other("ab").wait(1).other("?"), "ba", "ns2 may not publish it yet"},
		"it answers again":             {signed().serve("ab").wait(1).other("?").other("ab"), "ba", ""},
		"it has lost it meanwhile":     {signed().serve("ab").wait(1).other("?").other("a"), "ba", "ns2 may not publish it yet"},
		"remove without an answer":     {moved().ds("b").wait(24).other("?"), "b", "ns2 may still sign with it"},
		"append without an answer":     {signed().other("?"), "ab", ""},
		"move back without an answer":  {moved().other("?"), "ab", ""},
		"a server is a step ahead":     {signed().alone("ab").other("ba").wait(1), "ba", ""},
		"a key before a spare one":     {signed().serve("ab").alone("acb").other("ab").wait(99), "cab", "ns2 may not publish it yet"},
		"a server has lost it":         {signed().serve("ab").wait(99).other("a").other("ab"), "ba", "DNSKEY records without it"},
		"two keys before a server":     {signed().alone("ab").wait(99).serve("abc"), "bac", "DNSKEY records without it"},
		"a server signs with the old":  {signed().serve("ab").wait(1).alone("ba").ds("b").wait(99).other("ab"), "b", "ns2 may still sign with it"},
		"a server did so until now":    {signed().serve("ab").wait(1).alone("ba").ds("b").wait(99).other("ba"), "b", "answers with its signatures"},
		"move back before a server":    {signed().serve("ab").wait(1).alone("ba").other("ab"), "ab", ""},
		"repair a mismatch":            {signed().ds("c"), "c", ""},
	} {
		err := tc.history.State(zone).Check(keys(tc.next), tc.history.now)
		if (err == nil) != (tc.want == "") || err != nil && !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%s: found %v, expected %q", name, err, tc.want)
		}
	}
}

func TestCheckStart(t *testing.T) {
	h := signed()
	for down, rejected := range map[time.Duration]bool{time.Minute: true, 2 * time.Hour: false} {
		if err := h.State(zone).CheckStart(keys("ba"), h.now.Add(-down), h.now); (err != nil) != rejected {
			t.Errorf("after %s: found %v", down, err)
		}
	}
}

func TestStartWithoutAnAnswerOfTheParent(t *testing.T) {
	h := new(history).serve("a").wait(99)
	for next, rejected := range map[string]bool{"": true, "a": false, "ab": false} {
		if err := h.State(zone).CheckStart(keys(next), h.now, h.now); (err != nil) != rejected {
			t.Errorf("keys %q: found %v", next, err)
		}
	}
}

func TestLoweredTTLOfTheDS(t *testing.T) {
	h := moved().wait(99)
	h.SetDS(zone, []*dns.DS{keys("a")[0].record(zone).ToDS(dns.SHA256)}, nil, h.now) // with a TTL of 0
	if err := h.ds("b").wait(23).State(zone).Check(keys("b"), h.now); err == nil {
		t.Error("the key can be removed before the former TTL has passed")
	}
}

func TestNextStep(t *testing.T) {
	a, b := keys("a")[0].Tag(), keys("b")[0].Tag()
	for name, tc := range map[string]struct {
		history *history
		want    Step
		hours   time.Duration
		alarms  int
	}{
		"in order":               {history: signed()},
		"just signed":            {new(history).serve("a").ds(""), Step{Action: SetDS, Key: a}, 4, 0},
		"a server is unsigned":   {new(history).alone("a").ds("").wait(99).other(""), Step{Action: AwaitServers}, 0, 0},
		"it is signed now":       {new(history).alone("a").ds("").wait(99).other("a"), Step{Action: SetDS, Key: a}, 4, 0},
		"a server lacks the key": {signed().alone("ab").wait(99).other("a"), Step{Action: AwaitServers}, 0, 0},
		"no answer":              {signed().other("?"), Step{}, 0, 0},
		"moved, then no answer":  {moved().other("?"), Step{Action: AwaitServers}, 0, 0},
		"mismatch, no answer":    {signed().other("?").ds("c"), Step{Action: SetDS, Key: a}, 0, 1},
		"appended":               {signed().serve("ab"), Step{Action: MoveToFront, Key: b}, 1, 0},
		"moved":                  {moved(), Step{Action: SetDS, Key: b}, 0, 0},
		"both DS records":        {moved().ds("ab"), Step{Action: SetDS, Key: b}, 0, 0},
		"new node":               {new(history).serve("ba").ds("a"), Step{Action: SetDS, Key: b}, 0, 0},
		"DS replaced":            {moved().ds("b"), Step{Action: RemoveKey, Key: a}, 24, 0},
		"DS of another key":      {signed().ds("c"), Step{Action: SetDS, Key: a}, 0, 1},
		"unsigned too early":     {signed().serve(""), Step{Action: RemoveDS}, 0, 1},
	} {
		if tc.hours > 0 {
			tc.want.From = tc.history.now.Add(tc.hours * time.Hour)
		}
		status := tc.history.Status(tc.history.now)
		if diff := cmp.Diff(tc.want, status[0].Next); diff != "" || len(Alarms(status)) != tc.alarms {
			t.Errorf("%s: found the alarms %v, and (-want +got):\n%s", name, Alarms(status), diff)
		}
	}
}

func TestDSWithTheRightTagAndAWrongDigest(t *testing.T) {
	h := signed()
	ds := keys("a")[0].record("other.example.").ToDS(dns.SHA256)
	h.SetDS(zone, []*dns.DS{ds}, nil, h.now)
	h.SetDS(zone, nil, errors.New("timeout"), h.now) // resolves no alarm
	if s := h.Status(h.now)[0]; s.Parent != ParentMismatch || s.Error != "timeout" {
		t.Errorf("found %+v", s)
	}
}

func TestSHA1DoesNotHideAWrongDS(t *testing.T) {
	h := signed()
	records := []*dns.DS{keys("a")[0].record(zone).ToDS(dns.SHA1), keys("b")[0].record(zone).ToDS(dns.SHA256)}
	for count, want := range map[int]bool{1: false, 2: true} {
		h.SetDS(zone, records[:count], nil, h.now)
		if s := h.Status(h.now)[0]; (s.Parent == ParentMismatch) != want {
			t.Errorf("with %d DS records: found %+v", count, s)
		}
	}
}

func TestStatesSurviveARestart(t *testing.T) {
	h := moved().ds("b")
	var restarted Tracker
	if err := h.Save(restarted.Load); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(h.State(zone), restarted.State(zone)); diff != "" {
		t.Errorf("(-saved +loaded):\n%s", diff)
	}
	for _, unchanged := range []*history{h.wait(1).serve("ba").ds("b"), new(history).serve("")} {
		if err := unchanged.Save(func([]byte) error { return errors.New("written without a change") }); err != nil {
			t.Error(err)
		}
	}
	if left := h.serve("").ds("").Zones(); len(left) > 0 {
		t.Errorf("found states of %v without keys and DS records", left)
	}
}
