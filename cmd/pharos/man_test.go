package main

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"
	"unicode"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/scloudstack/pharos/integration/tier"
	"github.com/scloudstack/pharos/internal/config"
)

// TestManPages writes a man page for each command. make packages sets
// PHAROS_MAN to the folder for the pages. It is a test, so that the program does not contain it.
//
// cobra/doc is not used: it reads the help as Markdown, which drops <...> and joins table rows.
func TestManPages(t *testing.T) { writeManPages(t, cmp.Or(os.Getenv("PHAROS_MAN"), t.TempDir())) }

// writeManPages returns the paths of the pages that it has written to a folder.
func writeManPages(t *testing.T, dir string) (files []string) {
	seconds, err := strconv.ParseInt(cmp.Or(os.Getenv("SOURCE_DATE_EPOCH"), "0"), 10, 64)
	if err != nil {
		t.Fatalf("SOURCE_DATE_EPOCH: %v", err)
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	walk(new(app).root(), func(c *cobra.Command) {
		file := filepath.Join(dir, manName(c)+".1")
		if err := os.WriteFile(file, []byte(manPage(c, time.Unix(seconds, 0))), 0o644); err != nil {
			t.Fatal(err)
		}
		files = append(files, file)
	})
	return files
}

func TestManPagesAreFormatted(t *testing.T) {
	tier.System(t)
	files := writeManPages(t, t.TempDir())
	out, err := exec.Command("groff", append([]string{"-man", "-Tutf8", "-ww", "-z"}, files...)...).CombinedOutput()
	if err != nil || len(out) > 0 {
		t.Errorf("groff: %v\n%s", err, out)
	}
}

// Characters that are special in roff must be shown unchanged, so that examples can be pasted.
func TestManPageKeepsTheText(t *testing.T) {
	tier.System(t)
	c := &cobra.Command{
		Use: "tool", Short: "Do it",
		Long:    "A table:\n  one   1\n  two   2\n'quoted' at the start\n.dot at the start · end",
		Example: "  source <(tool --to ~/a) | grep '^\\d' `x` \"y\"",
	}
	c.Flags().Int("count", 3, "the `number` of runs")
	groff := exec.Command("groff", "-man", "-Tutf8", "-P-cbou")
	groff.Stdin = strings.NewReader(manPage(c, time.Unix(86400, 0).In(time.FixedZone("", -3600))))
	out, err := groff.CombinedOutput()
	for _, want := range []string{
		"one   1\n", "two   2\n", "'quoted' at the start .dot at the start · end", c.Example,
		"--count number", "the number of runs (default 3)", "1970-01-02",
	} {
		if err != nil || !strings.Contains(string(out), want) {
			t.Errorf("%v: the page lacks %q:\n%s", err, want, out)
		}
	}
}

func manName(c *cobra.Command) string { return strings.ReplaceAll(c.CommandPath(), " ", "-") }

func manPage(c *cobra.Command, date time.Time) string {
	var b strings.Builder
	section := func(title, text string) {
		if text != "" {
			fmt.Fprintf(&b, ".SH %s\n%s", title, text)
		}
	}
	fmt.Fprintf(&b, ".TH \"%s\" 1 %s Pharos \"Pharos Manual\"\n.nh\n.ad l\n",
		roff(strings.ToUpper(manName(c))), date.UTC().Format(time.DateOnly))
	section("NAME", roff(manName(c)+" - "+c.Short)+"\n")
	section("SYNOPSIS", manSynopsis(c))
	section("DESCRIPTION", manText(cmp.Or(c.Long, c.Short+".")))
	section("COMMANDS", manCommands(c))
	section("OPTIONS", manFlags(c.NonInheritedFlags()))
	section("GLOBAL OPTIONS", manFlags(c.InheritedFlags()))
	section("EXAMPLES", manText(c.Example))
	if !c.HasParent() {
		section("FILES", manItem(defaultConfig, "The configuration.")+
			manItem("/etc/default/pharos", "The environment of the systemd unit, such as PHAROS_NODE=edge-a1.")+
			manItem(config.DefaultDataDir, "The data folder, with the node's key, its state and its Unix socket."))
	}
	var parents []string
	c.VisitParents(func(p *cobra.Command) { parents = append(parents, `\fB`+roff(manName(p))+`\fR(1)`) })
	if len(parents) > 0 {
		section("SEE ALSO", strings.Join(parents, ", ")+"\n")
	}
	return b.String()
}

func manSynopsis(c *cobra.Command) string {
	arguments := strings.TrimPrefix(c.Use, c.Name())
	if c.HasSubCommands() {
		arguments += " [COMMAND]"
	}
	return `\fB` + roff(c.CommandPath()) + `\fR` + roff(arguments) + " [OPTIONS]\n"
}

func manCommands(c *cobra.Command) (text string) {
	for _, sub := range c.Commands() {
		text += manItem(manName(sub)+"(1)", sub.Short)
	}
	return text
}

func manFlags(flags *pflag.FlagSet) (text string) {
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Hidden {
			return
		}
		value, usage := pflag.UnquoteUsage(f)
		name := strings.TrimSpace("--" + f.Name + " " + value)
		if f.Shorthand != "" {
			name = "-" + f.Shorthand + ", " + name
		}
		switch f.DefValue {
		case "", "false", "0", "0s", "[]":
		default:
			usage += " (default " + f.DefValue + ")"
		}
		text += manItem(name, usage)
	})
	return text
}

func manItem(name, text string) string {
	return ".TP\n\\fB" + roff(name) + "\\fR\n" + roff(text) + "\n"
}

// manText fills the paragraphs of a help text. Indented lines are tables or commands, and stay as they are.
func manText(help string) (text string) {
	for line := range strings.Lines(help) {
		switch line = roff(strings.TrimRight(line, "\n")); {
		case line == "":
			text += ".PP\n"
		case line[0] == ' ':
			text = strings.TrimSuffix(text+".nf\n", ".fi\n.nf\n") + line + "\n.fi\n"
		default:
			text += line + "\n"
		}
	}
	return text
}

// roff escapes a line. Otherwise, groff would take some characters for commands, and replace others
// by typographic ones that a shell does not accept.
func roff(line string) string {
	escapes := map[rune]string{'\\': `\e`, '-': `\-`, '\'': `\(aq`, '"': `\(dq`, '`': `\(ga`, '~': `\(ti`, '^': `\(ha`}
	var b strings.Builder
	if strings.HasPrefix(line, ".") {
		b.WriteString(`\&`)
	}
	for _, r := range line {
		if r > unicode.MaxASCII {
			fmt.Fprintf(&b, `\[u%04X]`, r)
		} else {
			b.WriteString(cmp.Or(escapes[r], string(r)))
		}
	}
	return b.String()
}
