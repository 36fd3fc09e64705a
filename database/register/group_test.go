package register

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/scloudstack/pharos/policy"
)

var read = Change{Database: "orders", Kind: Read}

func claim(site policy.SiteID) Change { return Change{Database: "orders", Kind: Claim, Site: site} }
func force(site policy.SiteID) Change { return Change{Database: "orders", Kind: Force, Site: site} }
func release(t Token) Change          { return Change{Database: "orders", Kind: Release, Token: t} }

// claimedWorld returns a group of a, b and c in which city-a runs alone, and that register.
func claimedWorld(t *testing.T) (*world, Register) {
	w := newWorld(t, 1, "abc")
	w.awaitGroup()
	r := w.commit("a", force("city-a")).register
	w.run(time.Second)
	return w, r
}

func (w *world) expectEverywhere(want Register) {
	w.t.Helper()
	w.awaitGroup()
	if want.Token.Group == 0 { // it is random
		want.Token.Group = w.node(w.voters[0]).Group
	}
	for _, name := range w.voters {
		if diff := cmp.Diff(want, w.commit(name, read).register); diff != "" {
			w.t.Errorf("register at %s (-want +got):\n%s", name, diff)
		}
	}
}

func hasType(p packet, kind pb.MessageType) bool {
	m, _ := decodeMessage(p.from, p.data)
	return m.raft.GetType() == kind
}

func TestFirstStartNeedsEveryVoter(t *testing.T) {
	w := newWorld(t, 1, "abc")
	w.stop("c")
	w.run(10 * time.Second)
	if diff := cmp.Diff(Status{Missing: names("c")}, w.node("a").status()); diff != "" {
		t.Errorf("status (-want +got):\n%s", diff)
	}
	w.start("c")
	w.expectEverywhere(Register{State: Unknown, Token: Token{Generation: 1}})
	if r := w.commit("b", claim("city-b")); !errors.Is(r.err, ErrRefused) {
		t.Errorf("a claim in a new group returned %+v", r)
	}
}

func TestFounderWaitsUntilAllHaveJoined(t *testing.T) {
	w := newWorld(t, 1, "abc")
	w.await(time.Second, "a founder", func() bool { return w.node("a").Group != 0 })
	w.stop("c")
	w.run(5 * time.Second)
	if leader := w.node("b").leader(); leader != "" {
		t.Errorf("%s leads, but c has not joined", leader)
	}
	w.loseDisk("c")
	w.awaitGroup()
}

func TestRegistersSurvive(t *testing.T) {
	for name, fault := range map[string]func(*world){
		"a restart of all voters": func(w *world) {
			for _, name := range w.voters {
				w.start(name)
			}
		},
		"the loss of each disk in turn": func(w *world) {
			for _, name := range w.voters {
				w.loseDisk(name)
				w.awaitGroup()
			}
		},
		"a lost disk while another voter is down": func(w *world) {
			w.stop("b")
			w.loseDisk("a")
			w.run(10 * time.Second)
			w.start("b")
		},
		"a damaged file":           func(w *world) { w.node("b").file[30]++; w.start("b") },
		"the file of another node": func(w *world) { w.node("b").file = w.node("a").file; w.start("b") },
		"new voters that outnumber the former ones": func(w *world) {
			for _, voters := range []string{"ab", "abcde"} {
				w.node("c").file = nil
				w.configure(voters)
				w.awaitGroup()
			}
		},
		"the replacement of each voter": func(w *world) {
			for _, voters := range []string{"bcd", "cde", "ade"} {
				w.configure(voters)
				w.awaitGroup()
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			w, want := claimedWorld(t)
			fault(w)
			w.expectEverywhere(want)
		})
	}
}

func TestResultIsOnTheDisksOfAMajority(t *testing.T) {
	w, _ := claimedWorld(t)
	leader := w.awaitGroup()
	want := w.commit(leader, force("city-b")).register
	w.packets = nil
	for _, name := range w.voters {
		w.start(name)
	}
	w.loseDisk(leader)
	w.expectEverywhere(want)
}

func TestLostMajorityFormsNewGroup(t *testing.T) {
	for _, lost := range []string{"ab", "bc"} {
		t.Run(lost, func(t *testing.T) {
			w, before := claimedWorld(t)
			survivor := policy.NodeID(strings.Trim("abc", lost))
			w.isolate(survivor)
			for _, name := range names(lost) {
				w.loseDisk(name)
			}
			w.run(10 * time.Second)
			if w.node(names(lost)[0]).Group != 0 {
				t.Fatalf("a group has formed before %s has left its former group\n%s", survivor, w)
			}
			clear(w.cut)
			w.expectEverywhere(Register{State: Unknown, Token: Token{Generation: 2}})
			if r := w.commit(survivor, release(before.Token)); !errors.Is(r.err, ErrRefused) {
				t.Errorf("a release with a token of the former group returned %+v", r)
			}
		})
	}
}

func TestNoTokenRepeatsAfterAllVotersLoseTheirData(t *testing.T) {
	w, seen := newWorld(t, 1, "abc"), map[string]bool{}
	for range 3 {
		leader := w.awaitGroup()
		for _, c := range []Change{read, force("city-a")} {
			token := w.commit(leader, c).register.Token.String()
			if seen[token] {
				t.Errorf("the token %s is used twice", token)
			}
			seen[token] = true
		}
		for _, name := range w.voters {
			w.loseDisk(name)
		}
	}
}

func TestDestroyedVotersAreReplacedByNewNames(t *testing.T) {
	w, _ := claimedWorld(t)
	w.configure("cde")
	w.expectEverywhere(Register{Token: Token{Generation: 2}})
	w.configure("abcde") // a and b still are a majority of the former group
	w.run(5 * time.Second)
	w.expectEverywhere(Register{Token: Token{Generation: 2}})
}

func TestRestoredFileIsDiscarded(t *testing.T) {
	w, _ := claimedWorld(t)
	n := w.node(w.followers()[0])
	old := n.file
	want := w.commit(n.name, force("city-b")).register
	w.run(time.Second)
	n.file = old
	w.start(n.name)
	w.run(time.Second)
	w.expectEverywhere(want)
	if len(n.left) != 1 || !strings.Contains(n.left[0].Error(), "inconsistent") {
		t.Errorf("%s has left for the reasons %v, expected an inconsistent log", n.name, n.left)
	}
}

func TestChangeSurvivesLossOfLeader(t *testing.T) {
	for seed := range uint64(10) {
		w := newWorld(t, seed, "abc")
		follower := w.followers()[0]
		w.stop(w.awaitGroup())
		if r := w.commit(follower, force("city-b")); r.register.Site != "city-b" {
			t.Errorf("seed %d: found %+v", seed, r)
		}
	}
}

func TestLateCopyOfChangeHasNoEffect(t *testing.T) {
	w, _ := claimedWorld(t)
	follower := w.followers()[0]
	var copies []packet
	w.drop = func(p packet) bool {
		if hasType(p, pb.MsgProp) {
			copies = append(copies, p)
		}
		return false
	}
	forced := w.commit(follower, force("city-a")).register
	w.commit(follower, release(forced.Token))
	want := w.commit(follower, claim("city-b")).register
	if len(copies) < 3 || want.Site != "city-b" {
		t.Fatalf("found %d proposals and %+v", len(copies), want)
	}
	w.packets = append(w.packets, copies[0])
	w.run(time.Second)
	w.expectEverywhere(want)
}

func TestCutLinkMovesLeaderToThirdVoter(t *testing.T) {
	w, _ := claimedWorld(t)
	leader, followers := w.awaitGroup(), w.followers()
	w.cutLink(leader, followers[0])
	w.await(2*time.Second, "that all voters reach the third", func() bool {
		return w.node(leader).leader() == followers[1] && w.node(followers[0]).leader() == followers[1]
	})
	term := w.node(leader).replica.hard.GetTerm()
	w.run(10 * time.Second)
	for _, name := range w.voters {
		if r := w.commit(name, claim("city-a")); r.err != nil || w.node(name).replica.hard.GetTerm() != term {
			t.Errorf("%s: found %+v or another election\n%s", name, r, w)
		}
	}
}

func TestMinorityHasNoLeaderAndNoResult(t *testing.T) {
	for name, cut := range map[string]func(*world) policy.NodeID{
		"isolated leader": func(w *world) policy.NodeID {
			leader := w.awaitGroup()
			w.isolate(leader)
			return leader
		},
		"follower that only receives": func(w *world) policy.NodeID {
			follower := w.followers()[0]
			w.drop = func(p packet) bool { return p.from == follower }
			return follower
		},
	} {
		t.Run(name, func(t *testing.T) {
			w, _ := claimedWorld(t)
			n := w.node(cut(w))
			n.propose(read)
			n.propose(claim("city-a"))
			w.run(1500 * time.Millisecond)
			if n.leader() != "" || len(n.requests) != 2 {
				t.Errorf("found %d of 2 requests open at %s\n%s", len(n.requests), n.name, w)
			}
		})
	}
}

func TestFileStaysSmallAndLostSnapshotIsRepeated(t *testing.T) {
	w, want := claimedWorld(t)
	late, leader := w.followers()[0], w.awaitGroup()
	w.stop(late)
	for range 3 * keptEntries {
		want = w.commit(leader, claim("city-a")).register
	}
	if size := len(w.node(leader).file); size > 500 {
		t.Errorf("the file has %d bytes", size)
	}
	snapshots := 0
	w.drop = func(p packet) bool {
		if hasType(p, pb.MsgSnap) {
			snapshots++
		}
		return hasType(p, pb.MsgSnap) && snapshots == 1
	}
	w.start(late)
	w.expectEverywhere(want)
	if snapshots < 2 {
		t.Errorf("found %d snapshots, expected a second one", snapshots)
	}
}

func TestIdleVotersAndReadsWriteNothing(t *testing.T) {
	w, want := claimedWorld(t)
	for _, n := range w.nodes {
		n.writes = 0
	}
	w.run(5 * time.Second)
	w.expectEverywhere(want)
	w.isolate(w.followers()[0])
	w.run(5 * time.Second)
	if i := slices.IndexFunc(w.nodes, func(n *node) bool { return n.writes > 0 }); i >= 0 {
		t.Errorf("%s has written its file %d times", w.nodes[i].name, w.nodes[i].writes)
	}
}
