package dblog

import "testing"

func TestBaseBackupWithoutItsCollationsWarns(t *testing.T) {
	const earlier = "port = '5432'\n"
	for settings, want := range map[string]int{earlier: 1, earlier + collationsComment + "{}\n": 0} {
		if got := collationWarnings([]byte(settings)); len(got) != want {
			t.Errorf("%q: found %q, expected %d warnings", settings, got, want)
		}
	}
}
