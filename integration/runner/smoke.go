package main

import (
	"context"
	"errors"

	"github.com/scloudstack/pharos/integration/tier"
)

// smokeTests are the system tests of the gate: one path through each capability. Together they
// take about ten minutes, so a new entry replaces another.
var smokeTests = []marked{
	{pkg: "cmd/pharos", test: "TestTour"},
	{pkg: "cmd/pharos", test: "TestRunbooks"},
	{pkg: "integration/bgp", test: "TestRoutes"},
	{pkg: "integration/dnssec", test: "TestSecondariesFollow"},
	{pkg: "integration/dashboard", test: "TestPage"},
	{pkg: "integration/databases", test: "TestPostgreSQLPair/site-dead"},
	{pkg: "integration/backup", test: "TestPointInTime"},
	{pkg: "integration/machines", test: "TestBackupOfRunningMachine"},
	{pkg: "integration/shop", test: "TestFixedNights/city-a-lost-mariadb"},
	{pkg: "integration/shop", test: "TestFixedNights/both-cities-lost-postgresql"},
}

// smoke runs smokeTests one after the other, so that none disturbs another. It records
// nothing: the gate leaves the checkout unchanged.
func (r *runner) smoke(ctx context.Context) error {
	tests := r.selected(smokeTests)
	if len(tests) == 0 {
		return r.nothingSelected()
	}
	var errs []error
	for _, m := range tests {
		errs = append(errs, r.passInRoot(ctx, batch{tier: tier.SystemTesting, tests: []marked{m}}))
	}
	return errors.Join(errs...)
}
