package bgp

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"syscall"
	"testing"

	"go.uber.org/goleak"

	"github.com/scloudstack/pharos/bgp"
	"github.com/scloudstack/pharos/integration/lab/host"
)

func TestMain(m *testing.M) {
	if os.Getenv(speakerVariable) != "" {
		if err := runSpeaker(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	goleak.VerifyTestMain(m)
}

// speakerVariable makes this test program a speaker: a network namespace belongs to a process.
const speakerVariable = "PHAROS_TEST_SPEAKER"

// command changes a speaker's process; nil fields change nothing.
type command struct {
	Config *bgp.Config
	Routes *[]bgp.Route
}

// answer is the answer to each command.
type answer struct {
	Status     bgp.Status
	Goroutines int
}

// runSpeaker runs a speaker that follows the commands from standard input until SIGTERM.
func runSpeaker() error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	var cfg bgp.Config
	if err := json.Unmarshal([]byte(os.Getenv(speakerVariable)), &cfg); err != nil {
		return err
	}
	speaker := bgp.New(cfg, slog.New(slog.NewTextHandler(os.Stderr, nil)), nil)
	go func() {
		commands, answers := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
		for {
			var c command
			if commands.Decode(&c) != nil {
				return
			}
			if c.Config != nil {
				if err := speaker.Reconfigure(*c.Config); err != nil {
					fmt.Fprintln(os.Stderr, err)
				}
			}
			if c.Routes != nil {
				speaker.Set(*c.Routes)
			}
			if answers.Encode(answer{speaker.Status(), runtime.NumGoroutine()}) != nil {
				return
			}
		}
	}()
	return speaker.Run(ctx)
}

// speaker is a speaker in a process of its own, on a host of its own.
type speaker struct {
	t        *testing.T
	cfg      bgp.Config
	process  *host.Process
	commands *json.Encoder
	answers  *json.Decoder
}

// startSpeaker starts a speaker, behind another command that runs it if one is given.
func startSpeaker(t *testing.T, h *host.Host, cfg bgp.Config, behind ...string) *speaker {
	t.Helper()
	text, err := json.Marshal(cfg)
	if err != nil {
		t.Fatal(err)
	}
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	line := append(behind, program)
	cmd := exec.Command(line[0], line[1:]...)
	cmd.Env = append(os.Environ(), speakerVariable+"="+string(text))
	cmd.Stderr = logTo(t, h.Name())
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	s := &speaker{t: t, cfg: cfg, commands: json.NewEncoder(in), answers: json.NewDecoder(out)}
	s.process, err = h.Start(cmd)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.process.Kill() })
	return s
}

func (s *speaker) do(c command) answer {
	s.t.Helper()
	var a answer
	err := s.commands.Encode(c)
	if err == nil {
		err = s.answers.Decode(&a)
	}
	if err != nil {
		s.t.Fatalf("speaker %s: %v", s.cfg.Address, err)
	}
	return a
}

func (s *speaker) status() bgp.Status { return s.do(command{}).Status }

func (s *speaker) set(routes ...bgp.Route) {
	routes = append([]bgp.Route{}, routes...) // JSON's null would change nothing
	s.do(command{Routes: &routes})
}

func (s *speaker) reconfigure(cfg bgp.Config) { s.do(command{Config: &cfg}) }

// memory returns the resident memory of the process in MB.
func (s *speaker) memory() int {
	s.t.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/statm", s.process.PID))
	var size, resident int
	if err == nil {
		_, err = fmt.Sscan(string(text), &size, &resident)
	}
	if err != nil {
		s.t.Fatal(err)
	}
	return resident * os.Getpagesize() >> 20
}
