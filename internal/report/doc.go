// Package report writes the report of a run as one HTML page, and verifies such a page.
//
// The page is a function of the signed entries that it contains. Verify checks their signatures,
// renders the page again and compares all bytes. So a released format must never change: format*.go
// have their own types and sentences, and use no clock, time zone, template or Unicode table.
// A change needs a new format, and the old one stays (ADR 46).
//
// The package has no goroutines, and reads no files.
package report
