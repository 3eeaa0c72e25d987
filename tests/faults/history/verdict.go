package history

// Verdict is the result of one checker.
type Verdict struct {
	// Property is the statement that was checked, such as "Registers are linearizable".
	Property string
	// Checked counts the operations or cases that the checker judged. A verdict with 0 proves nothing.
	Checked int
	// Rare is true if even a run of several minutes may have no case for the checker.
	Rare bool
	// Violations describes each error that was found.
	Violations []string
	// Undecided says why the checker could not finish. It is empty otherwise.
	Undecided string
	// Visualization is the path of an HTML page that shows a violation, if there is one.
	Visualization string
}
