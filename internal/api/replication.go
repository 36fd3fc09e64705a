package api

import (
	"context"
	"net/http"
	"net/url"
	"slices"

	"github.com/danielgtaylor/huma/v2"

	"github.com/scloudstack/pharos/replication"
)

// ReplicationBackend shows and controls the copies of datasets.
type ReplicationBackend interface {
	// Replication returns the state of each dataset at each target.
	Replication(ctx context.Context) ([]replication.Status, error)
	// OrderReplication returns ReplicationReceipt.Runs.
	OrderReplication(ctx context.Context, dataset string, o ReplicationOrder, author string) (runs map[string]uint64, err error)
}

// ReplicationOrder is an order of an operator for a dataset.
type ReplicationOrder struct {
	Action  string `json:"action" enum:"run,pause,resume,reverse,renew"`
	Target  string `json:"target,omitempty" maxLength:"63" doc:"the store of one copy; none: all"`
	Source  string `json:"source,omitempty" maxLength:"63" doc:"reverse: the store from which all others are copied"`
	Full    bool   `json:"full,omitempty" doc:"run: also compare the contents"`
	Accept  bool   `json:"accept,omitempty" doc:"run: apply the overwrites and deletes that block the dataset, once"`
	Discard bool   `json:"discard,omitempty" doc:"run: also overwrite and delete the objects that another program wrote to the target, once"`
}

// ReplicationReceipt confirms an order.
type ReplicationReceipt struct {
	ReplicationOrder
	Runs map[string]uint64 `json:"runs,omitempty" doc:"run: the number of the order by the lease of each copy. The run is complete when the state of that copy has this number in complete"`
}

// role returns the lowest role that may give the order. Only an order that can't discard data needs less than Approve.
func (o ReplicationOrder) role() Role {
	if slices.Contains([]string{"run", "pause", "resume"}, o.Action) && !o.Accept && !o.Discard {
		return Operate
	}
	return Approve
}

func (h handlers) registerReplication(api huma.API) {
	registerRead(api, "/v1/replication", "replication", "The state of all datasets",
		"The time to which each copy is complete, its backlog, and the reason if it is blocked.", h.backend.Replication)
	type input struct {
		Dataset string `path:"dataset" maxLength:"63" example:"photos"`
		Body    ReplicationOrder
	}
	register(api, newOperation(Operate, http.MethodPost, "/v1/replication/{dataset}", "replication-order",
		"Run, pause, resume, reverse or renew a dataset", "The node that copies the dataset carries the order out within 5 seconds. reverse, renew, accept and discard need the role approve.", http.StatusNotFound, http.StatusConflict),
		func(ctx context.Context, caller Caller, in *input) (receipt ReplicationReceipt, err error) {
			if err := caller.Authorize(in.Body.role(), "an order that can discard data of a dataset"); err != nil {
				return receipt, err
			}
			hasRunOptions := in.Body.Full || in.Body.Accept || in.Body.Discard
			if in.Body.Action != "run" && hasRunOptions {
				return receipt, newError(http.StatusUnprocessableEntity, "full, accept and discard belong to the action run, found %s", in.Body.Action)
			}
			if (in.Body.Action == "reverse") != (in.Body.Source != "") {
				return receipt, newError(http.StatusUnprocessableEntity, "source belongs to the action reverse, which needs it")
			}
			runs, err := h.backend.OrderReplication(ctx, in.Dataset, in.Body, caller.Author)
			return ReplicationReceipt{in.Body, runs}, err
		})
}

// Replication returns the state of each dataset at each target.
func (c *Client) Replication(ctx context.Context) ([]replication.Status, error) {
	return c.get[[]replication.Status](ctx, "/v1/replication", nil)
}

// OrderReplication gives an order for a dataset.
func (c *Client) OrderReplication(ctx context.Context, dataset string, o ReplicationOrder) error {
	_, err := c.OrderWithReceipt(ctx, dataset, o)
	return err
}

// OrderWithReceipt is OrderReplication for a caller that waits for the runs.
func (c *Client) OrderWithReceipt(ctx context.Context, dataset string, o ReplicationOrder) (ReplicationReceipt, error) {
	return c.post[ReplicationReceipt](ctx, "/v1/replication/"+url.PathEscape(dataset), o)
}
