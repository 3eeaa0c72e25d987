package report

import (
	"fmt"
	"math"
	"strconv"
	"time"
)

func formatCount(count int) string {
	if count < 1000 {
		return strconv.Itoa(count)
	}
	return fmt.Sprintf("%s,%03d", formatCount(count/1000), count%1000)
}

func formatNumber(value float64) string {
	if value >= 100 {
		return formatCount(int(math.Round(value)))
	}
	return fmt.Sprintf("%.3g", value)
}

func formatSeconds(seconds float64) string {
	switch {
	case math.IsNaN(seconds):
		return "none"
	case seconds > 0 && seconds < 1:
		return formatNumber(seconds*1000) + " ms"
	}
	return formatNumber(seconds) + " s"
}

func formatMegabytes(bytes float64) string {
	if math.IsNaN(bytes) {
		return "none"
	}
	return formatNumber(bytes/1e6) + " MB"
}

func formatDuration(duration time.Duration) string {
	if duration >= 2*time.Minute {
		return formatNumber(duration.Minutes()) + " min"
	}
	return formatSeconds(duration.Seconds())
}

// formatMoment writes a time since the start of the run in Go's notation, as the checkers do.
func formatMoment(moment time.Duration) string { return moment.Round(time.Millisecond).String() }
