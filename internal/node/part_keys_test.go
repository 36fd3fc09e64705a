package node

import (
	"os"
	"testing"
)

func TestObservingIsNoStepOfARollover(t *testing.T) {
	r := newRig(t)
	r.signZone()
	r.start()
	text, _ := os.ReadFile(r.configPath())
	r.write("pharos.yaml", "mode: observe\n"+string(text))
	r.restart()
	if !r.node.state().running.settings.Observe {
		t.Error("the node started with the previous configuration")
	}
	if left := r.node.zoneKeys.Zones(); len(left) > 0 {
		t.Errorf("the node still compares the keys of %v with their parents", left)
	}
}

func TestMissingKeyKeepsTheTTLsOfTheHistory(t *testing.T) {
	r := newRig(t)
	key := r.signZone()
	r.start()
	before := r.node.zoneKeys.State("shop.example.")
	r.node.saveKeyHistory()
	if err := os.Remove(key.File + ".private"); err != nil {
		t.Fatal(err)
	}
	r.restart()
	if s := r.node.zoneKeys.State("shop.example."); s.KeyCache != before.KeyCache || s.AnswerCache != before.AnswerCache {
		t.Errorf("found %+v, expected the TTLs of %+v", s, before)
	}
}
