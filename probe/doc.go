// Package probe runs health checks. Its input is the list of a node's targets (Prober.Set). Its
// output is a policy.Observation for each finished check, passed to the function given to New.
//
// One goroutine keeps the schedule (schedule.go). A check runs in its own worker, started on
// demand, and makes up to three concurrent attempts (attempt.go): the first answer decides it.
// Checks of a target never overlap, and a hanging check delays no other. The kinds of check are in
// http.go, tcp.go, icmp.go, dns.go and exec.go. redirect.go keeps checks from asking for the names
// that Pharos answers. keytypes.go asks servers for the certificates that the checks do not get.
//
// Run owns every goroutine, socket and child process, and none outlives it.
package probe
