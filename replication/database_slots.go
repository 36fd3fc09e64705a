package replication

import (
	"context"
	"time"

	"github.com/scloudstack/pharos/recovery/dblog"
)

const slotInterval = 10 * time.Second

// checkSlots limits the log that database servers retain until it is stored. All nodes with the credentials do that,
// because the owner of a dataset loses its lease while the store is unreachable.
func (r *Replicator) checkSlots(ctx context.Context) {
	for sleep(ctx, slotInterval) == nil {
		r.mu.Lock()
		datasets, before := r.cfg.Datasets, r.slots
		r.mu.Unlock()
		now := map[string]dblog.Slot{}
		for _, d := range datasets {
			m, isDatabase := d.method().(databaseMethod)
			if !isDatabase {
				continue
			}
			for _, t := range d.Targets {
				var slot *dblog.Slot
				server, err := dblog.New(m.db.Engine, dblog.Options{Dataset: d.Name, Target: t.Name, Limit: m.db.SlotLimit})
				if err == nil {
					slot, err = server.LimitLog(ctx, m.db.DSNFiles, before[d.Name+"/"+t.Name])
				}
				if err != nil { // the owner reports that it can't copy the log
					r.log.Debug("can't check a replication slot", "dataset", d.Name, "target", t.Name, "error", err)
				}
				if slot != nil {
					now[d.Name+"/"+t.Name] = *slot
				}
			}
		}
		r.mu.Lock()
		r.slots = now
		r.mu.Unlock()
	}
}
