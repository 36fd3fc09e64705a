package api

import (
	"context"
	"errors"
	"testing"

	"github.com/scloudstack/pharos/replication"
)

func (b *recorded) Replication(context.Context) ([]replication.Status, error) {
	return []replication.Status{{Dataset: "photos", Target: "remote", Condition: replication.InSync}}, b.note("replication")
}

func (b *recorded) OrderReplication(_ context.Context, dataset string, o ReplicationOrder, author string) (map[string]uint64, error) {
	return map[string]uint64{"remote": 7}, b.note("replication %s %+v by %s", dataset, o, author)
}

func TestReplication(t *testing.T) {
	b := &recorded{}
	c := NewSocketClient(serve(t, Config{}, b).cfg.Socket)
	defer c.Close()
	all, err := c.Replication(deadline(t))
	if err != nil || len(all) != 1 || all[0].Dataset != "photos" || all[0].Condition != replication.InSync {
		t.Errorf("%+v, %v", all, err)
	}
	if receipt, err := c.OrderWithReceipt(deadline(t), "photos", ReplicationOrder{Action: "run", Accept: true}); receipt.Runs["remote"] != 7 {
		t.Errorf("found %+v, %v, expected the number of the order", receipt, err)
	}
	if got, want := b.last(), "replication photos {Action:run Target: Source: Full:false Accept:true Discard:false} by "+ownName(); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	var refused *Error
	if err := c.OrderReplication(deadline(t), "photos", ReplicationOrder{Action: "pause", Full: true}); !errors.As(err, &refused) || refused.Status != 422 {
		t.Errorf("pause --full: %v", err)
	}
}
