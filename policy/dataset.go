package policy

import "time"

// DatasetStatus is the state of a dataset that follows a service.
type DatasetStatus struct {
	Dataset string
	Service ServiceID `json:",omitzero"` // that it follows
	Source  SiteID
	// Awaited has the former sources that no run reaches, with the time from which their files may be missing. It is zero
	// if they were never copied.
	Awaited map[SiteID]time.Time
}

// FilesAfter describes the files of an element of DatasetStatus.Awaited. clock formats a time.
func FilesAfter(site SiteID, after time.Time, clock func(time.Time) string) string {
	if after.IsZero() {
		return "files written at " + string(site)
	}
	return "files written at " + string(site) + " after " + clock(after)
}
