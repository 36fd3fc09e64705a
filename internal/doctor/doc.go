// Package doctor tests a deployment from the host of one node, before its first start or beside it.
//
// Run takes the settings, and a client if the node is running. It returns findings: a test has
// passed, has failed and names its remedy, or was not possible and names the reason. Each subject
// has a file, and asks the code that the node itself uses.
//
// Nothing is changed, except that a store gets a test object, which is deleted again.
//
// Run owns a goroutine for each test. It abandons a test that ignores its time limit, such as a
// read from a hung file system: the package is meant for a command that exits afterwards.
package doctor
