// Package database connects to database servers. A Server reads the role of a server and its position in
// the transaction log. A Control changes the role, and holds a lock in the server meanwhile. CurrentPrimary
// determines the primary from the answers of all members. Config.Compare compares the tables of two members.
//
// A Server opens its connection when it is needed. A Control never reconnects, because its lock ends
// with the connection. Neither has a goroutine. Members owns one for each running query.
//
// engine.go lists the engines. The files that are named after an engine have all of its code.
package database
