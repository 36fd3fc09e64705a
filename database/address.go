package database

import (
	"net"
	"strconv"
)

// Address returns the host and the port of the server of a login, without connecting to it.
func (e Engine) Address(l Login) (string, error) {
	if l.Address != "" {
		return l.Address, nil
	}
	dsn, err := e.DSN(l)
	if err != nil {
		return "", err
	}
	return e.protocol.address(dsn)
}

func addressPostgreSQL(dsn string) (string, error) {
	c, err := ParsePostgreSQL(dsn)
	if err != nil {
		return "", err
	}
	return net.JoinHostPort(c.Host, strconv.Itoa(int(c.Port))), nil
}

func addressMariaDB(dsn string) (string, error) {
	c, _, err := ParseMariaDB(dsn)
	if err != nil {
		return "", err
	}
	return c.Addr, nil
}
