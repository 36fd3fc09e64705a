package storetest

import (
	"context"
	"crypto/ed25519"
	"log/slog"
	"net"
	"net/netip"
	"testing"

	"github.com/scloudstack/pharos/store"
)

// ServeTree serves a directory on loopback as one node does, and opens it as another does for a copy.
func ServeTree(t testing.TB, root string, tree store.Tree) store.Store {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	serverPublic, serverKey, _ := ed25519.GenerateKey(nil) // it never fails
	clientPublic, clientKey, _ := ed25519.GenerateKey(nil)
	served := store.Served{
		Stores:  map[string]store.Export{"files": {Dir: root, Folders: []string{string(tree.Top)}}},
		Clients: []store.Peer{{Name: "client", Key: clientPublic}},
	}
	ctx, stop := context.WithCancel(context.Background())
	stopped := make(chan error)
	go func() {
		stopped <- store.Serve(ctx, l, serverKey, served, &store.Traffic{}, slog.New(slog.DiscardHandler))
	}()
	client := store.NewClient(func() (ed25519.PrivateKey, error) { return clientKey, nil })
	t.Cleanup(func() {
		client.Close()
		stop()
		if err := <-stopped; err != nil {
			t.Error(err)
		}
	})
	s, err := client.Open("files", root, []store.Peer{{Name: "server", Address: netip.MustParseAddrPort(l.Addr().String()), Key: serverPublic}})
	if err != nil {
		t.Fatal(err)
	}
	return store.AsTree(s, tree)
}
