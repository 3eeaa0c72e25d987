package report

import (
	"fmt"
	"html"
	"os"
	"strings"
	"testing"
	"time"

	"rallypoint/faults/history"
)

func render(t *testing.T, results ...history.Result) string {
	path := t.TempDir() + "/report.html"
	if err := Write(path, results); err != nil {
		t.Fatal(err)
	}
	page, _ := os.ReadFile(path)
	for _, broken := range []string{"NaN", "Inf", "ZgotmplZ", "<script"} {
		if strings.Contains(string(page), broken) {
			t.Errorf("the report contains %s", broken)
		}
	}
	return string(page)
}

func expect(t *testing.T, got any, want string) {
	t.Helper()
	if text := fmt.Sprint(got); !strings.Contains(text, want) {
		t.Errorf("%q is missing in %.500s", want, text)
	}
}

func withVerdicts(verdicts ...history.Verdict) history.Result {
	return history.Result{Verdicts: verdicts}
}

var (
	good = history.Verdict{Property: "A", Checked: 1234}
	bad  = history.Verdict{Property: "B", Checked: 2, Violations: []string{"<script>"}}
)

func TestOnlyACompleteRunThatCheckedSomethingPasses(t *testing.T) {
	expect(t, render(t, withVerdicts(good)), ": passed</strong>")
	expect(t, render(t, withVerdicts(good, bad)), ": failed</strong>")
	expect(t, render(t, withVerdicts(good, history.Verdict{Undecided: "timeout"})), ": undecided</strong>")
	expect(t, render(t, withVerdicts(history.Verdict{})), ": undecided</strong>")
	expect(t, render(t, history.Result{Error: "no leader"}), ": not completed</strong>")
}

func TestCheckersAreMatchedByPropertyAndNoneIsHidden(t *testing.T) {
	rows := checkerRows([]history.Result{withVerdicts(good), withVerdicts(bad, history.Verdict{Property: "B"}, good)})
	expect(t, rows, "[{B [{ } {✗ 1 wrong, 2 checked bad}]} {B [{ } {? nothing checked open}]} "+
		"{A [{✓ 1,234 checked good} {✓ 1,234 checked good}]}]")
}

func TestAVisualizationIsEmbeddedOrReportedAsMissing(t *testing.T) {
	const source = `<script>draw("a&b")</script>`
	verdict := history.Verdict{Violations: make([]string, violationsShownMax+3), Visualization: t.TempDir() + "/page.html"}
	expect(t, render(t, withVerdicts(verdict)), "The visualization is missing")
	os.WriteFile(verdict.Visualization, []byte(source), 0o600)
	page := render(t, withVerdicts(verdict))
	expect(t, page, `srcdoc="`+html.EscapeString(source)+`"`)
	expect(t, page, "and 3 more")
}

func TestAnOutageThatNeverEndsIsMeasured(t *testing.T) {
	const s = time.Second
	m := measure(history.Result{Calls: []history.Call{
		{Start: 5 * s, End: 7 * s, Write: true, Outcome: history.Unknown},
		{Start: 0, End: s, Write: true},
		{Start: 2 * s, End: 5 * s},
	}}, timeAxis{10 * s, 2 * s})
	expect(t, m.writes, "[0.5 0 0 0 NaN]")
	expect(t, m.reads, "[0 0 0.5 0 NaN]")
	expect(t, m.unanswered, "[0 0 0 0.5 NaN]")
	expect(t, m.median, "[1 NaN 3 NaN NaN]")
	expect(t, m.writeGap, "[1 3 5 6 NaN]")
}

func TestSamplesOfOneTermBecomeOneBar(t *testing.T) {
	samples := []history.Sample{{Leader: "a", Term: 1}, {Leader: "a", Term: 1}, {}, {Leader: "a", Term: 2}, {Leader: "a", Term: 2}}
	for i := range samples {
		samples[i].Time = time.Duration(i) * time.Second
	}
	expect(t, leaderPlot(history.Result{Samples: samples}, timeAxis{4 * time.Second, time.Second}).Bars,
		"[{0 2 500 blue 0s to 2s: a in term 1} {750 2 250 sky 3s to 4s: a in term 2} {500 16 250 red 2s to 3s: no leader}]")
}

func TestAnHourOfCallsMakesASmallReport(t *testing.T) {
	var result history.Result
	for moment := time.Duration(0); moment <= time.Hour; moment += 50 * time.Millisecond {
		result.Calls = append(result.Calls, history.Call{Start: moment, End: moment, Write: true})
		result.Samples = append(result.Samples, history.Sample{Time: moment, Leader: "a"})
	}
	if size := len(render(t, result, history.Result{})); size > 100_000 {
		t.Errorf("the report has %d bytes", size)
	}
}
