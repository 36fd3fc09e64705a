// Package web is the dashboard of a node: one page that answers whether all services are up, why not, and which step is next.
//
// The server renders every element of the page from the node's status. A browser without JavaScript gets the complete page.
// With JavaScript, an event stream replaces the elements that changed. Handlers run in the goroutines of internal/api. Run
// records the values of the charts, and reads the stores for the pages about backups. Those pages and the lists have no stream.
package web
