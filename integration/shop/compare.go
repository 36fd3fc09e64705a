package main

import (
	"errors"
	"fmt"
	"strings"
)

// prices has, by engine, a script that creates a table on the primary, and one that changes its row on a replica alone.
var prices = map[string]struct{ create, change string }{
	mariadb.name: {
		`mariadb shop -e "CREATE TABLE prices (id INT PRIMARY KEY, price TEXT); INSERT INTO prices VALUES (7, '19.90')"`,
		`mariadb shop -e "SET sql_log_bin = 0; UPDATE prices SET price = '91.90'"`,
	},
	// Only damage to a file changes a row of a physical replica. After the checkpoint, the log has nothing that repairs the page.
	postgresql.name: {
		`sudo -u postgres psql shop -c "CREATE TABLE prices (id int PRIMARY KEY, price text); INSERT INTO prices VALUES (7, '19.90')" \
			-c 'VACUUM FREEZE prices' -c CHECKPOINT`,
		`file=$(sudo -u postgres psql shop -Atc "SELECT pg_relation_filepath('prices')")
		systemctl stop postgresql
		LC_ALL=C sed -i 's/19\.90/91.90/' /var/lib/postgresql/*/main/"$file"
		systemctl start postgresql`,
	},
}

// prepareComparison creates the table of prices on the primary at a site, and gives its node the account as the README says.
func (n *night) prepareComparison(s *site) error {
	_, err := run(s.database, prices[n.engine.name].create)
	return errors.Join(err, n.step(s.database, s, "compare account"), n.step(s.edge, s, "compare"))
}

func (n *night) changePrice(s *site) error {
	_, err := run(s.database, prices[n.engine.name].change)
	return err
}

// findPrice returns an error unless the changed price at a site is the only difference.
func (n *night) findPrice(s *site) error {
	c := n.operator.run(n.sites[0].name, "pharos databases compare shopdb")
	n.t.Logf("%s\n%s", c.Text, c.Stdout)
	_, there, _ := strings.Cut(c.Stdout, "shopdb at "+s.name)
	if c.Exit != 3 || strings.Count(c.Stdout, "differs:") != 1 || !strings.Contains(there, "prices, id = 7: the row has other values") {
		return fmt.Errorf("found the exit code %d, expected 3 and the price: %s%s", c.Exit, c.Stdout, c.Stderr)
	}
	return nil
}
