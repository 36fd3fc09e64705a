// Package cloud tests endpoints with a host: Knot serves the name of a load balancer, Unbound resolves it,
// and HAProxy listens on its addresses. All sites share one network namespace.
package cloud
