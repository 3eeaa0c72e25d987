package report

import (
	"fmt"
	"math"
	"sort"
	"strings"
	"time"

	"rallypoint/faults/history"
)

// Sizes in the units of the SVG. report.html leaves room for the labels around them.
const (
	plotWidth    = 1000
	lineHeight   = 100
	laneHeight   = 14
	barWidthMin  = 1
	timeTicksMax = 13
)

// A plot has lines, or bars in lanes. Colors are classes of report.html.
type plot struct {
	Title       string
	Height      float64
	Times, Rows []tick
	Lines       []line
	Bars        []bar
}

type tick struct {
	Position float64
	Label    string
}

type line struct {
	Name, Color, Path string
	values            series
}

type bar struct {
	X, Y, Width   float64
	Color, Detail string
}

// OuterHeight includes the labels of the time axis.
func (p plot) OuterHeight() float64 { return p.Height + 26 }

func (a timeAxis) position(moment time.Duration) float64 {
	return math.Round(10*plotWidth*math.Min(1, float64(moment)/float64(a.end))) / 10
}

func (a timeAxis) ticks() (ticks []tick) {
	step := roundUpDuration(a.end / timeTicksMax)
	for moment := time.Duration(0); moment <= a.end; moment += step {
		ticks = append(ticks, tick{a.position(moment), strings.Replace(formatMoment(moment), "m0s", "m", 1)})
	}
	return ticks
}

type period struct {
	start, end          time.Duration
	lane, color, detail string
}

func lanePlot(title string, periods []period, axis timeAxis) plot {
	p := plot{Title: title, Times: axis.ticks()}
	sort.SliceStable(periods, func(i, j int) bool { return periods[i].lane < periods[j].lane })
	for i, period := range periods {
		if i == 0 || period.lane != periods[i-1].lane {
			p.Rows = append(p.Rows, tick{p.Height + laneHeight/2, period.lane})
			p.Height += laneHeight
		}
		p.Bars = append(p.Bars, bar{
			X: axis.position(period.start), Y: p.Height - laneHeight + 2,
			Width: math.Max(barWidthMin, axis.position(period.end-period.start)), Color: period.color,
			Detail: fmt.Sprintf("%s to %s: %s", formatMoment(period.start), formatMoment(period.end), period.detail),
		})
	}
	return p
}

func faultPlot(result history.Result, axis timeAxis) plot {
	var periods []period
	for _, fault := range result.Faults {
		periods = append(periods, period{fault.Start, fault.End, fault.Kind, "orange", fault.Detail})
	}
	return lanePlot("Faults", periods, axis)
}

// leaderPlot alternates two colors, so that a new term of the same leader is visible.
func leaderPlot(result history.Result, axis timeAxis) plot {
	var periods []period
	terms := 0
	for _, sample := range result.Samples {
		next := period{sample.Time, sample.Time, "no leader", "red", "no leader"}
		if sample.Leader != "" {
			next.lane, next.color = sample.Leader, [...]string{"blue", "sky"}[terms%2]
			next.detail = fmt.Sprintf("%s in term %d", sample.Leader, sample.Term)
		}
		if last := len(periods) - 1; last >= 0 {
			if periods[last].end = sample.Time; periods[last].detail == next.detail {
				continue
			}
		}
		periods = append(periods, next)
		if sample.Leader != "" {
			terms++
		}
	}
	return lanePlot("Leader (the shade changes with the term)", periods, axis)
}

// A scale has its ticks at equal distances, and maps a value to a share of the height.
type scale struct {
	ticks []float64
	share func(value float64) float64
}

func linearScale(highest float64) scale {
	if !(highest > 0) {
		highest = 1
	}
	top := math.Pow(10, math.Floor(math.Log10(highest)))
	for _, factor := range []float64{1, 1.5, 2, 3, 4, 6, 8, 10} {
		if top*factor >= highest {
			top *= factor
			break
		}
	}
	return scale{[]float64{0, top / 2, top}, func(value float64) float64 { return value / top }}
}

// latencyScale is logarithmic. It reaches from 0.1 ms to at least 10 ms.
func latencyScale(highest float64) scale {
	const lowestExponent = -4
	var ticks []float64
	for len(ticks) < 3 || ticks[len(ticks)-1] < highest {
		ticks = append(ticks, math.Pow10(lowestExponent+len(ticks)))
	}
	return scale{ticks, func(value float64) float64 {
		return math.Max(0, math.Log10(value)-lowestExponent) / float64(len(ticks)-1)
	}}
}

type chart struct {
	title    string
	scale    func(highest float64) scale
	format   func(float64) string
	joinGaps bool // for samples, which may be rarer than the intervals
	lines    []line
}

func charts(m measurements, axis timeAxis) []chart {
	return []chart{
		{"Calls per second, in intervals of " + formatDuration(axis.interval), linearScale, formatNumber, false, []line{
			{Name: "reads", Color: "sky", values: m.reads},
			{Name: "writes", Color: "blue", values: m.writes},
			{Name: "failed or unknown", Color: "red", values: m.unanswered},
		}},
		{"Time since the last acknowledged write", linearScale, formatSeconds, false, []line{
			{Name: "longest", Color: "red", values: m.writeGap},
		}},
		{"Latency of answered calls, log scale", latencyScale, formatSeconds, false, []line{
			{Name: "slowest", Color: "gray", values: m.slowest},
			{Name: "p99", Color: "orange", values: m.p99},
			{Name: "median", Color: "blue", values: m.median},
		}},
		{"Largest member", linearScale, formatMegabytes, true, []line{
			{Name: "memory", Color: "blue", values: m.memory},
			{Name: "disk", Color: "orange", values: m.disk},
		}},
	}
}

// linePlots draws one system on scales that fit all systems.
func linePlots(own measurements, all []measurements, axis timeAxis) (plots []plot) {
	for i, chart := range charts(own, axis) {
		var values series
		for _, other := range all {
			for _, line := range charts(other, axis)[i].lines {
				values = append(values, line.values...)
			}
		}
		scale := chart.scale(values.highest())
		p := plot{Title: chart.title, Height: lineHeight, Times: axis.ticks()}
		for _, value := range scale.ticks {
			p.Rows = append(p.Rows, tick{scale.position(value), chart.format(value)})
		}
		for _, line := range chart.lines {
			line.Path = svgPath(line.values, scale, axis, chart.joinGaps)
			p.Lines = append(p.Lines, line)
		}
		plots = append(plots, p)
	}
	return plots
}

func (s scale) position(value float64) float64 {
	return math.Round(10*lineHeight*(1-s.share(value))) / 10
}

func svgPath(values series, scale scale, axis timeAxis, joinGaps bool) string {
	const begin, extend = "M%v %vh0", "L%v %v" // With h0, a single point is drawn as a dot.
	var path strings.Builder
	command := begin
	for i, value := range values {
		if !math.IsNaN(value) {
			fmt.Fprintf(&path, command, axis.position(time.Duration(i)*axis.interval+axis.interval/2), scale.position(value))
			command = extend
		} else if !joinGaps {
			command = begin
		}
	}
	return path.String()
}
