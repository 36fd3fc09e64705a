package main

import (
	"bytes"
	"encoding/json"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy"
)

// A copy can take longer than a request to the API.
func TestOrderIsRepeatedWhileItsCopyRuns(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	var requests atomic.Int32
	server := &httptest.Server{Listener: l, Config: &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		var reply any = api.OrderResult{Revision: 2, Preview: policy.Preview{Copies: []policy.Copy{{Dataset: "uploads", From: "b", To: "a"}}}}
		if requests.Add(1) < 3 {
			w.WriteHeader(http.StatusConflict)
			reply = api.ToError(&policy.Refusal{Rule: policy.RuleCopy, Text: "still running", Pending: true})
		}
		json.NewEncoder(w).Encode(reply)
	})}}
	server.Start()
	defer server.Close()
	client := api.NewSocketClient(socket)
	defer client.Close()

	var out bytes.Buffer
	a := &app{out: &out, err: &out, getenv: func(string) string { return "" }}
	err = a.sendOrder(t.Context(), client, api.OrderRequest{Kind: policy.KindReturn, Key: "shop"})
	if err != nil || strings.Count(out.String(), "Still copying") != 2 || !strings.Contains(out.String(), "Copied uploads from b to a.") {
		t.Errorf("found the error %v and the output\n%s", err, &out)
	}
}
