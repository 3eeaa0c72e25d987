// Package report writes the results of a run as one HTML file that needs no network.
package report

import (
	"bytes"
	_ "embed"
	"errors"
	"fmt"
	"html/template"
	"os"
	"sort"

	"rallypoint/faults/history"
)

const (
	violationsShownMax    = 20       // per checker; the rest is only counted
	visualizationBytesMax = 16 << 20 // a larger page is named instead of embedded
)

//go:embed report.html
var pageSource string

var pageTemplate = template.Must(template.New("report").Funcs(template.FuncMap{
	"count": formatCount, "moment": formatMoment, "duration": formatDuration,
}).Parse(pageSource))

// The types below are the input of report.html.

type page struct {
	Systems           []system
	Checkers, Figures []row
}

type system struct {
	history.Result
	Verdict  cell
	Summary  string
	Failures []failure
	Plots    []plot
}

// A row has one cell for each system.
type row struct {
	Name  string
	Cells []cell
}

type cell struct{ Text, Class string }

type failure struct {
	history.Verdict
	Omitted           int
	Embedded, Problem string // the visualization, or why it is missing
}

// Write shows the results side by side, in their order. All plots of one kind have the same axes.
func Write(path string, results []history.Result) error {
	if len(results) == 0 {
		return errors.New("a report needs at least one result")
	}
	axis := newTimeAxis(results)
	var measured []measurements
	for _, result := range results {
		measured = append(measured, measure(result, axis))
	}
	content := page{Checkers: checkerRows(results), Figures: figureRows(measured)}
	for i, result := range results {
		described := describe(result)
		described.Plots = append([]plot{faultPlot(result, axis), leaderPlot(result, axis)}, linePlots(measured[i], measured, axis)...)
		content.Systems = append(content.Systems, described)
	}
	var html bytes.Buffer
	if err := pageTemplate.Execute(&html, content); err != nil {
		return err
	}
	return os.WriteFile(path, html.Bytes(), 0o644)
}

func describe(result history.Result) system {
	s := system{Result: result}
	s.Faults = append([]history.Fault(nil), result.Faults...)
	sort.SliceStable(s.Faults, func(i, j int) bool { return s.Faults[i].Start < s.Faults[j].Start })
	counts := map[string]int{}
	for _, verdict := range result.Verdicts {
		counts[verdictCell(verdict).Class]++
		if len(verdict.Violations) > 0 || verdict.Undecided != "" {
			s.Failures = append(s.Failures, newFailure(verdict))
		}
	}
	s.Summary = fmt.Sprintf("%d of %d checkers passed", counts["good"], len(result.Verdicts))
	if counts["bad"] > 0 {
		s.Summary += fmt.Sprintf(", %d found violations", counts["bad"])
	}
	if counts["open"] > 0 {
		s.Summary += fmt.Sprintf(", %d proved nothing", counts["open"])
	}
	switch {
	case counts["bad"] > 0:
		s.Verdict = cell{"failed", "bad"}
	case result.Error != "":
		s.Verdict = cell{"not completed", "bad"}
	case !result.Passed() || counts["good"] == 0:
		s.Verdict = cell{"undecided", "open"}
	default:
		s.Verdict = cell{"passed", "good"}
	}
	return s
}

func newFailure(verdict history.Verdict) failure {
	f := failure{Verdict: verdict}
	if len(f.Violations) > violationsShownMax {
		f.Omitted, f.Violations = len(f.Violations)-violationsShownMax, f.Violations[:violationsShownMax]
	}
	if f.Visualization == "" {
		return f
	}
	if html, err := os.ReadFile(f.Visualization); err != nil {
		f.Problem = "The visualization is missing: " + err.Error()
	} else if len(html) > visualizationBytesMax {
		f.Problem = "The visualization is too large for this page. Open " + f.Visualization
	} else {
		f.Embedded = string(html)
	}
	return f
}

func verdictCell(verdict history.Verdict) cell {
	checked := formatCount(verdict.Checked) + " checked"
	switch {
	case len(verdict.Violations) > 0:
		return cell{"✗ " + formatCount(len(verdict.Violations)) + " wrong, " + checked, "bad"}
	case verdict.Undecided != "":
		return cell{"? undecided", "open"}
	case verdict.Checked == 0:
		return cell{"? nothing checked", "open"}
	}
	return cell{"✓ " + checked, "good"}
}

// checkerRows puts violations first. A property that a system reports twice gets two rows, so that no verdict hides another.
func checkerRows(results []history.Result) (rows []row) {
	violated := map[string]bool{}
	for column, result := range results {
		for _, verdict := range result.Verdicts {
			at := 0
			for at < len(rows) && (rows[at].Name != verdict.Property || rows[at].Cells[column].Text != "") {
				at++
			}
			if at == len(rows) {
				rows = append(rows, row{verdict.Property, make([]cell, len(results))})
			}
			rows[at].Cells[column] = verdictCell(verdict)
			violated[verdict.Property] = violated[verdict.Property] || len(verdict.Violations) > 0
		}
	}
	sort.SliceStable(rows, func(i, j int) bool { return violated[rows[i].Name] && !violated[rows[j].Name] })
	return rows
}

func figureRows(systems []measurements) (rows []row) {
	add := func(name string, figure func(measurements) string) {
		added := row{Name: name}
		for _, m := range systems {
			added.Cells = append(added.Cells, cell{Text: figure(m)})
		}
		rows = append(rows, added)
	}
	add("Answered calls", func(m measurements) string { return formatCount(m.outcomes[history.OK]) })
	add("Failed calls", func(m measurements) string { return formatCount(m.outcomes[history.Failed]) })
	add("Of those, refused for overload", func(m measurements) string { return formatCount(m.overloaded) })
	add("Calls with an unknown outcome", func(m measurements) string { return formatCount(m.outcomes[history.Unknown]) })
	add("Latency of answered calls, median", func(m measurements) string { return formatSeconds(m.totalMedian) })
	add("Latency of answered calls, p99", func(m measurements) string { return formatSeconds(m.totalP99) })
	add("Longest time without an acknowledged write", func(m measurements) string { return formatSeconds(m.writeGap.highest()) })
	add("Most memory of a member", func(m measurements) string { return formatMegabytes(m.memory.highest()) })
	add("Most disk space of a member", func(m measurements) string { return formatMegabytes(m.disk.highest()) })
	return rows
}
