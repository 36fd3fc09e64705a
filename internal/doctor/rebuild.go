package doctor

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/policy/words"
	"github.com/scloudstack/pharos/safeguard/bounded"
)

// rebuild calls a program only on request: a wrapper or a forced command of ssh could
// take --check for the order to rebuild, and the configuration does not show them.
func (d *doctor) rebuild() {
	for _, db := range d.Settings.Databases.Databases {
		switch {
		case !d.moves(db) || len(db.Members) < 2 || !slices.ContainsFunc(db.Members, replicates):
		case len(db.Rebuild) == 0:
			d.add(db.Name, Finding{Result: Warning, Text: "a former primary may need a rebuild by hand", Remedy: "set databases." + db.Name + ".rebuild"})
		case !isOurScript(db):
			d.rebuildInstalled(db)
			d.add(db.Name, notTested("only rebuild-"+db.Engine.Name+" can be called without a rebuild", "rehearse a switchover"))
		case !d.CallRebuild:
			d.rebuildInstalled(db)
			d.add(db.Name, notTested("the program was not called",
				"add --call-rebuild, but only if each host has the script of this release and gets its arguments unchanged"))
		default:
			for i, m := range db.Members {
				if replicates(m) {
					d.start(fmt.Sprintf("%s at %s", db.Name, m.Site), func(ctx context.Context) Finding { return d.checkScript(ctx, db, i) })
				}
			}
		}
	}
}

func replicates(m database.Member) bool { return !m.RestoreOnly }

func (d *doctor) rebuildInstalled(db database.Config) {
	if !strings.Contains(db.Rebuild[0], "{") {
		d.add(db.Name, installed(db.Rebuild[0]))
	}
}

// isOurScript reports whether the program ends with the name of the script, so that --check is its first argument.
func isOurScript(db database.Config) bool {
	last, name := db.Rebuild[len(db.Rebuild)-1], "rebuild-"+db.Engine.Name
	return last == name || strings.HasSuffix(last, "/"+name) || strings.HasSuffix(last, " "+name)
}

// checkScript tests the rebuild of a member from the next member that answers: any of them can become the primary.
func (d *doctor) checkScript(ctx context.Context, db database.Config, i int) Finding {
	site := string(db.Members[i].Site)
	source, address := d.firstAddress(ctx, db.Engine, slices.Concat(db.Members[i+1:], db.Members[:i]))
	if address == "" {
		return notTested("it needs another member that accepts the admin account", "run pharos doctor databases")
	}
	argv := append(words.Each(db.Rebuild, strings.NewReplacer("{from}", site, "{to}", string(source.Site), "{site}", site).Replace), "--check", address)
	if f := installed(argv[0]); f.Result != OK {
		return f
	}
	output, err := bounded.Program{Argv: argv}.Run(ctx)
	remedy := "make this work for the user of the node, with the script of this release: " + strings.Join(argv, " ")
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return failed("the program has not ended in time"+words.Prefix(": ", output), remedy)
	case err != nil:
		return failed(err.Error()+words.Prefix(": ", output), remedy)
	case strings.Contains(output, "not tested: "):
		_, reason, _ := strings.Cut(output, "not tested: ")
		return notTested(reason, "rehearse a switchover")
	case !strings.Contains(output, "ready to rebuild"): // such as a forced command of ssh
		return failed("the script has not confirmed the test"+words.Prefix(": ", output), remedy)
	}
	return passed("is ready for a rebuild from %s", source.Site)
}

// firstAddress returns the first member that answers, and the address that a rebuild would get for it; "" if there is none.
func (d *doctor) firstAddress(ctx context.Context, engine database.Engine, members []database.Member) (database.Member, string) {
	for _, m := range members {
		asking, cancel := d.request(ctx)
		control, err := database.Connect(asking, engine, m.Admin)
		cancel()
		if err == nil {
			defer control.Close()
			return m, control.Address()
		}
	}
	return database.Member{}, ""
}
