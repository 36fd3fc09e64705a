package replication

import (
	"errors"
	"testing"
	"time"

	"github.com/scloudstack/pharos/database"
	"github.com/scloudstack/pharos/replication/meter"
)

// A request that does not fit the dataset is rejected before a store is opened.
func TestRestoreRejectsRequests(t *testing.T) {
	of := func(engine database.Engine) Dataset {
		return Dataset{Points: &Points{Database: &Database{Engine: engine}}}
	}
	objects, files, now := Dataset{}, Dataset{Points: &Points{}}, time.Now()
	for name, c := range map[string]struct {
		dataset Dataset
		request RestoreRequest
		want    error
	}{
		"objects without a destination": {objects, RestoreRequest{}, ErrNoDestination},
		"objects of a time":             {objects, RestoreRequest{To: "x", At: now}, ErrNoPoints},
		"objects from a base backup":    {objects, RestoreRequest{To: "x", Base: now}, ErrNoDatabase},
		"objects to a server":           {objects, RestoreRequest{DSNFile: "x"}, ErrToServer},

		"files from a base backup":     {files, RestoreRequest{To: "x", Base: now}, ErrNoDatabase},
		"files to a store":             {files, RestoreRequest{To: "vault/x"}, ErrToStore},
		"a part of a database":         {of(database.PostgreSQL), RestoreRequest{To: "x", Prefix: "a"}, ErrNoObjects},
		"a data directory to a server": {of(database.PostgreSQL), RestoreRequest{DSNFile: "x"}, ErrToServer},
		"a data directory to a store":  {of(database.PostgreSQL), RestoreRequest{To: "vault"}, ErrToStore},
		"a dump to nowhere":            {of(database.MariaDB), RestoreRequest{}, ErrNoDestination},
		"a dump to both":               {of(database.MariaDB), RestoreRequest{To: "x", DSNFile: "x"}, ErrTwoDestinations},
	} {
		c.request.Stores = map[string]Settings{"vault": {}}
		if _, err := c.dataset.Restore(t.Context(), c.request, &meter.Progress{}); !errors.Is(err, c.want) {
			t.Errorf("%s: found %v, want %v", name, err, c.want)
		}
	}
}
