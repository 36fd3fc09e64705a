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

// FilesAfter describes the files of DatasetStatus.Awaited. sites names one site or several. clock formats a time.
func FilesAfter(sites string, after time.Time, clock func(time.Time) string) string {
	if after.IsZero() {
		return "files written at " + sites
	}
	return "files written at " + sites + " after " + clock(after)
}
