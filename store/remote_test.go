package store

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/iotest"
	"time"
)

func nodeKey(name string) ed25519.PrivateKey {
	return ed25519.NewKeyFromSeed(fmt.Appendf(nil, "%32s", name))
}

func peerAt(name string, l net.Listener) Peer {
	p := Peer{Name: name, Key: nodeKey(name).Public().(ed25519.PublicKey)}
	if l != nil {
		p.Address = netip.MustParseAddrPort(l.Addr().String())
	}
	return p
}

func check[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// serveAs serves a directory as the store "files" to the node "client".
func serveAs(t *testing.T, name string, e Export) (p Peer, stop func()) {
	l := check(net.Listen("tcp", "127.0.0.1:0"))
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error)
	served := Served{Stores: map[string]Export{"files": e}, Clients: []Peer{peerAt("client", nil)}}
	go func() { done <- Serve(ctx, l, nodeKey(name), served, &Traffic{}, slog.New(slog.DiscardHandler)) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(stop)
	return peerAt(name, l), stop
}

func connectAs(t *testing.T, name string, servers ...Peer) Store {
	c := NewClient(func() (ed25519.PrivateKey, error) { return nodeKey(name), nil })
	t.Cleanup(c.Close)
	return check(c.Open("files", "/srv", servers))
}

// OpenServed returns a directory as another node reaches it.
func OpenServed(t *testing.T, dir string) Store {
	p, _ := serveAs(t, "server", Export{Dir: dir, Folders: []string{""}})
	return connectAs(t, "client", p)
}

func putText(ctx context.Context, s Store, key, text string) error {
	_, err := s.Put(ctx, Write{Key: key, Body: bytes.NewReader([]byte(text)), Size: int64(len(text))})
	return err
}

func listAll(ctx context.Context, s Store, prefix string) (all []Object, _ error) {
	for o, err := range s.List(ctx, prefix, "") {
		if err != nil {
			return all, err
		}
		all = append(all, o)
	}
	return all, nil
}

func TestServedDirectoryNeedsTheKeysOfBothNodes(t *testing.T) {
	dir := t.TempDir()
	server, _ := serveAs(t, "server", Export{Dir: dir, Folders: []string{""}})
	impostor, _ := serveAs(t, "impostor", Export{Dir: dir, Folders: []string{""}})
	impostor.Key = server.Key
	for name, s := range map[string]Store{"stranger": connectAs(t, "stranger", server), "impostor": connectAs(t, "client", impostor)} {
		if err := putText(t.Context(), s, "x", "x"); !errors.Is(err, ErrUnavailable) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if found := check(os.ReadDir(dir)); len(found) > 0 {
		t.Errorf("written: %v", found)
	}
}

func TestClientCanOnlyReadAVault(t *testing.T) {
	ctx, dir := t.Context(), t.TempDir()
	local := check(OpenDir(dir))
	for _, key := range []string{"vms/pack", Folder + "trash/file"} {
		if err := putText(ctx, local, key, "x"); err != nil {
			t.Fatal(err)
		}
	}
	p, _ := serveAs(t, "server", Export{Dir: dir, ReadOnly: []string{"vms/"}})
	s := connectAs(t, "client", p)
	pack := check(s.Stat(ctx, "vms/pack"))
	if all, err := listAll(ctx, s, "vms/"); err != nil || len(all) != 1 {
		t.Errorf("listed %v, %v", all, err)
	}
	if err := putText(ctx, s, Leases+"vms", "order"); err != nil {
		t.Errorf("an order: %v", err)
	}
	errOf := func(_ any, err error) error { return err }
	for name, err := range map[string]error{
		"overwrite":      putText(ctx, s, "vms/pack", "y"),
		"delete":         s.Delete(ctx, "vms/pack", pack.ETag),
		"copy":           s.Copy(ctx, pack, "vms/other"),
		"upload":         errOf(s.StartUpload(ctx, "vms/big", nil)),
		"read the trash": errOf(s.Stat(ctx, Folder+"trash/file")),
		"leave a lease":  putText(ctx, s, Leases+"../../vms/pack", "y"),
	} {
		if err == nil {
			t.Errorf("%s: succeeded", name)
		}
	}
}

func TestHostileClientStaysInTheFoldersOfDatasets(t *testing.T) {
	ctx, outside, dir := t.Context(), t.TempDir(), t.TempDir()
	if err := errors.Join(os.Mkdir(dir+"/up", 0o700), os.Symlink(outside, dir+"/up/link"), os.WriteFile(outside+"/secret", nil, 0o600), os.WriteFile(dir+"/secret", nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	p, _ := serveAs(t, "server", Export{Dir: dir, Folders: []string{"up/"}})
	s := connectAs(t, "client", p)
	if err := putText(ctx, s, "up/x", "x"); err != nil {
		t.Fatal(err)
	}
	x, u := check(s.Stat(ctx, "up/x")), check(s.StartUpload(ctx, "up/big", nil))
	errOf := func(_ any, err error) error { return err }
	attempts := map[string]error{
		"list the root":   errOf(listAll(ctx, s, "")),
		"list a link":     errOf(listAll(ctx, s, "up/link/")),
		"abort a folder":  s.AbortUpload(ctx, Upload{Key: "up/x", ID: "../../up"}),
		"abort all":       s.AbortUpload(ctx, Upload{Key: "up/x"}),
		"too much":        errOf(s.Put(ctx, Write{Key: "up/y", Body: strings.NewReader("abc"), Size: 2})),
		"too little":      errOf(s.Put(ctx, Write{Key: "up/y", Body: strings.NewReader("abc"), Size: 4})),
		"far offset":      errOf(s.PutPart(ctx, u, Part{Number: 1, Offset: 1 << 60, Size: 1}, strings.NewReader("x"))),
		"a giant request": errOf(s.Stat(ctx, "up/"+strings.Repeat("x", longestFrame))),
	}
	for _, key := range []string{"secret", "up/../secret", "up/link/secret", outside + "/secret", lockFile, uploads + u.ID + "/" + uploadInfo, Folder + "../secret"} {
		attempts["read "+key], attempts["write "+key], attempts["copy to "+key] = errOf(s.Stat(ctx, key)), putText(ctx, s, key, "x"), s.Copy(ctx, x, key)
	}
	for name, err := range attempts {
		if err == nil {
			t.Errorf("%s: succeeded", name)
		}
	}
	if all, err := listAll(ctx, s, "up/"); err != nil || len(all) != 1 {
		t.Errorf("%v, %v", all, err)
	}
}

// scripted returns a store whose server sends these bytes as the answer to any request. Its clock is ahead.
func scripted(t *testing.T, ahead time.Duration, answer *[]byte) Store {
	l := check(net.Listen("tcp", "127.0.0.1:0"))
	web := &http.Server{
		TLSConfig: check(remoteTLS(nodeKey("server"), func(ed25519.PublicKey) error { return nil })),
		Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set(clockHeader, strconv.FormatInt(time.Now().Add(ahead).UnixNano(), 10))
			_, _ = w.Write(*answer)
		}),
	}
	go func() { _ = web.ServeTLS(l, "", "") }()
	t.Cleanup(func() { _ = web.Close() })
	return connectAs(t, "client", peerAt("server", l))
}

func frames(all ...any) (out []byte) {
	for _, f := range all {
		if data, is := f.(string); is {
			out = append(appendFrameHeader(out, dataFrame, len(data)), data...)
		} else {
			out = append(out, check(encodeMessage(f))...)
		}
	}
	return out
}

func TestCutAnswerIsNeverComplete(t *testing.T) {
	var answer []byte
	s := scripted(t, 0, &answer)
	object, end := objectReply(Object{Key: "x", Size: 4}), reply{End: true}
	list := func() error { _, err := listAll(t.Context(), s, ""); return err }
	read := func() error {
		body, _, err := s.Open(t.Context(), "x", Range{})
		if err == nil {
			_, err = io.ReadAll(body)
			_ = body.Close()
		}
		return err
	}
	for whole, use := range map[string]func() error{string(frames(object, object, end)): list, string(frames(object, "ab", "cd", end)): read} {
		for n := range len(whole) + 1 {
			answer = []byte(whole[:n])
			if err := use(); n < len(whole) && !errors.Is(err, ErrUnavailable) || n == len(whole) && err != nil {
				t.Fatalf("%q: %v", answer, err)
			}
		}
	}
	for _, answer = range [][]byte{frames(object, "abc", end), frames(object, "abcde", end), frames(objectReply(Object{Size: -1}), end), []byte("m\xff\xff\xff\xff")} {
		if err := read(); !errors.Is(err, ErrUnavailable) {
			t.Errorf("%q: %v", answer, err)
		}
	}
}

func TestErrorsOfOtherNodesKeepTheirKinds(t *testing.T) {
	var answer []byte
	s, d := scripted(t, 0, &answer), &directory{}
	for cause, want := range map[error]error{syscall.ENOSPC: ErrFull, syscall.EROFS: ErrReadOnly, syscall.EACCES: ErrCredentials, syscall.EISDIR: ErrKey, syscall.ENOENT: ErrNotFound, ErrChanged: ErrChanged} {
		answer = frames(reply{End: true}.withError(d.wrap("write", "x", cause)))
		const size = 2000 // frames, so it is answered while it is sent. After 10,000, the server would suspect a flood
		body := iotest.OneByteReader(bytes.NewReader(make([]byte, size)))
		if _, err := s.Put(t.Context(), Write{Key: "x", Body: body, Size: size}); !errors.Is(err, want) {
			t.Errorf("%v: %v", cause, err)
		}
	}
	answer = frames(reply{Key: []byte("a/")}.withError(syscall.EACCES), objectReply(Object{Key: "b"}), reply{End: true})
	var got []string
	for o, err := range s.List(t.Context(), "", "") {
		if u, is := errors.AsType[*UnlistedError](err); is {
			o.Key = "not " + u.Key
		}
		got = append(got, o.Key)
	}
	if fmt.Sprint(got) != "[not a/ b]" {
		t.Errorf("listed %q", got)
	}
}

func TestTimesOfOtherNodesAreConverted(t *testing.T) {
	for _, ahead := range []time.Duration{-time.Hour, time.Hour} {
		now := time.Now()
		answer := frames(objectReply(Object{Modified: now.Add(ahead)}))
		if o := check(scripted(t, ahead, &answer).Stat(t.Context(), "x")); o.Modified.Sub(now).Abs() > time.Since(now) {
			t.Errorf("%v ahead: found %v, expected %v", ahead, o.Modified, now)
		}
	}
}

func TestFileThatChangesIsNotCopiedThroughANode(t *testing.T) {
	ctx, dir := t.Context(), t.TempDir()
	s := OpenServed(t, dir)
	_, err := s.Put(ctx, Write{Key: "x", Size: 3, Body: io.MultiReader(strings.NewReader("abc"), iotest.ErrReader(ErrChanged))})
	if _, found := s.Stat(ctx, "x"); !errors.Is(err, ErrChanged) || !errors.Is(found, ErrNotFound) {
		t.Errorf("write: %v, then %v", err, found)
	}
	path := filepath.Join(dir, "large")
	if err := errors.Join(os.WriteFile(path, nil, 0o600), os.Truncate(path, 64<<20)); err != nil { // more than is in flight
		t.Fatal(err)
	}
	body, _, err := s.Open(ctx, "large", Range{})
	if err = errors.Join(err, os.Truncate(path, 1)); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = body.Close() }()
	if _, err := io.Copy(io.Discard, body); !errors.Is(err, ErrChanged) {
		t.Errorf("read: %v", err)
	}
}

func TestNamesNeedNotBeUTF8(t *testing.T) {
	s, key := OpenServed(t, t.TempDir()), "caf\xe9/a b%2F?\n\\"
	err := putText(t.Context(), s, key, "x")
	if all := check(listAll(t.Context(), s, "")); err != nil || len(all) != 1 || all[0].Key != key {
		t.Errorf("%+v, %v", all, err)
	}
}

func TestAnotherNodeOfTheSiteServes(t *testing.T) {
	e := Export{Dir: t.TempDir(), Folders: []string{""}}
	first, stop := serveAs(t, "first", e)
	second, _ := serveAs(t, "second", e)
	s := WithRetries(connectAs(t, "client", first, second))
	for range 2 {
		if err := putText(t.Context(), s, "x", "x"); err != nil {
			t.Fatal(err)
		}
		stop()
	}
}

// TestLongMessagesCountAsSeveralRequests limits the memory that one node can take with its messages.
func TestLongMessagesCountAsSeveralRequests(t *testing.T) {
	dir := t.TempDir()
	s := &server{Stores: map[string]Export{"files": {Dir: dir, Folders: []string{""}}}, dirs: map[string]Store{"files": check(OpenDir(dir))}}
	for _, tt := range []struct {
		others int32
		bytes  int
		want   error
	}{
		{mostRequests - 1, 100, ErrNotFound},
		{mostRequests, 100, ErrUnavailable},
		{mostRequests / 2, longestFrame - 100, ErrNotFound},
		{mostRequests - 100, longestFrame - 100, ErrUnavailable},
	} {
		var running atomic.Int32
		running.Store(tt.others)
		body := bytes.NewReader(frames(call{Store: "files", Key: []byte("x"), ETag: strings.Repeat("x", tt.bytes)}))
		_, err := s.handle(t.Context(), "stat", &request{body: body, control: http.NewResponseController(nil), traffic: &Traffic{}}, &running)
		if !errors.Is(err, tt.want) || running.Load() != tt.others {
			t.Errorf("%d bytes beside %d requests: found %v, then %d requests", tt.bytes, tt.others, err, running.Load())
		}
	}
}

func FuzzRemoteRequest(f *testing.F) {
	f.Add("put", append(frames(call{Store: "files", Key: []byte("x"), Part: Part{Size: 1}}), 'x'))
	f.Add("open", frames(call{Store: "files", Key: []byte("x"), Range: Range{Offset: 7}}))
	f.Add("finish-upload", frames(call{Store: "files", Key: []byte("x"), Upload: "A", Parts: []Part{{Size: -1}}}))
	dir := f.TempDir()
	s := &server{Stores: map[string]Export{"files": {Dir: dir, Folders: []string{""}}}, dirs: map[string]Store{"files": check(OpenDir(dir))}}
	f.Fuzz(func(t *testing.T, method string, body []byte) {
		_, _ = s.handle(t.Context(), method, &request{w: io.Discard, body: bytes.NewReader(body), control: http.NewResponseController(nil), traffic: &Traffic{}}, new(atomic.Int32))
	})
}
