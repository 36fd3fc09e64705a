package words

import (
	"fmt"
	"strings"
	"time"
)

// Duration returns d for reading, rounded down to at most two units: "250ms", "1m35s", "2d3h".
// A negative duration counts as 0.
func Duration(d time.Duration) string {
	switch d = max(0, d); {
	case d < time.Second:
		return fmt.Sprintf("%dms", d.Milliseconds())
	case d < time.Minute:
		return fmt.Sprintf("%ds", int(d.Seconds()))
	case d < time.Hour:
		return twoUnits(int(d.Minutes()), "m", int(d.Seconds())%60, "s")
	case d < 48*time.Hour:
		return twoUnits(int(d.Hours()), "h", int(d.Minutes())%60, "m")
	}
	return twoUnits(int(d.Hours())/24, "d", int(d.Hours())%24, "h")
}

func twoUnits(big int, bigUnit string, small int, smallUnit string) string {
	if small == 0 {
		return fmt.Sprintf("%d%s", big, bigUnit)
	}
	return fmt.Sprintf("%d%s%d%s", big, bigUnit, small, smallUnit)
}

// Age is like Duration, but in whole seconds, and in whole minutes after the first minute: "35s",
// "6m". It suits texts that are sent again whenever they change.
func Age(d time.Duration) string {
	if d < time.Minute {
		return fmt.Sprintf("%ds", max(0, int(d.Seconds())))
	}
	return Duration(d.Truncate(time.Minute))
}

// Lag returns the replication lag of a database. It is like Duration, but has tenths of a second
// below one minute: "0.2s", "12.0s", "1m35s". Only a lag of 0 reads "0.0s".
func Lag(d time.Duration) string {
	switch {
	case d <= 0:
		return "0.0s"
	case d < time.Minute:
		return fmt.Sprintf("%.1fs", max(d.Seconds(), 0.1))
	}
	return Duration(d)
}

// Exact returns d without rounding, for a command or a configuration. It is time.Duration.String
// without trailing zero units: "10m", "1h30m", "1.5s".
func Exact(d time.Duration) string {
	text := d.String()
	if strings.HasSuffix(text, "m0s") {
		text = strings.TrimSuffix(text, "0s")
	}
	if strings.HasSuffix(text, "h0m") {
		text = strings.TrimSuffix(text, "0m")
	}
	return text
}
