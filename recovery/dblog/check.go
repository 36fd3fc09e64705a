package dblog

import "context"

func (*postgreSQL) Programs() []string { return nil }

func (p *postgreSQL) Check(ctx context.Context) error {
	s := &stream{postgreSQL: p}
	defer s.close()
	return s.connect(ctx)
}

func (*mariaDB) Programs() []string { return []string{"mariadb-binlog", "mariadb-dump"} }

func (m *mariaDB) Check(ctx context.Context) error {
	client, err := m.open()
	if err != nil {
		return err
	}
	defer func() { _ = client.Close() }()
	files, err := binlogFiles(ctx, client)
	if err == nil {
		_, err = m.streamOf(ctx, files[len(files)-1].name)
	}
	return err
}
