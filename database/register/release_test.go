package register

import (
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/scloudstack/pharos/integration/testkit"
)

func TestFieldsOfReleases(t *testing.T) {
	testkit.KeepsFields(t, map[string]any{
		"proposal": proposal{}, "register": Register{},
	})
}

func TestMessagesOfReleases(t *testing.T) {
	sent := hello{identity{fixedID("b"), 7, 1}, fixedID("a"), 5, 3, true, true}
	m, err := decodeMessage("b", testkit.Frozen(t, "hello-1.bin", message{hello: sent}.encode))
	if err != nil || m.hello != sent {
		t.Errorf("hello: found %+v, %v", m.hello, err)
	}

	g := newGroup("a", names("abc"), testkit.Frozen(t, "raft-1.db", func() []byte {
		state := firstState([]uint64{fixedID("a"), fixedID("b"), fixedID("c")})
		state.Snapshot.Data = []byte(`{"stock":{"state":1,"site":"city-b","token":{"generation":1,"group":7,"index":1}}}`)
		return encodeFile(identity{fixedID("a"), 7, 1}, state)
	}))
	err = g.step("b", testkit.Frozen(t, "append-1.bin", func() []byte {
		const force = `{"seen":{"generation":1,"group":7},"change":{"database":"orders","kind":3,"site":"city-a"}}`
		return fromB(pb.MsgApp, 2, withEntry(2, pb.EntryNormal, force))
	}))
	left := g.ready().left
	stock, orders := g.registers().get("stock"), g.registers().get("orders")
	if err != nil || left != nil || stock.State != Free || stock.Site != "city-b" || orders.State != Claimed || orders.Site != "city-a" {
		t.Errorf("found %+v and %+v: %v, %v", stock, orders, err, left)
	}
}
