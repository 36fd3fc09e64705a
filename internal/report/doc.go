// Package report writes the report of a run as one HTML page, and verifies such a page.
//
// The page is a function of the signed entries that it contains. Verify checks their signatures,
// renders the page again and compares all bytes. If they differ, only the entries are proven: the
// page was changed, or another version of Pharos has written it (ADR 46).
//
// The package has no goroutines, reads no files, and uses neither the clock nor the time zone.
package report
