// Package listappend checks transactions on append-only lists for strict serializability.
//
// It follows the method of Elle (Kingsbury and Alvaro) and uses Adya's names for anomalies. Elements are
// unique, so a read of a list tells which transactions wrote it and in which order. That gives the
// dependencies between transactions, and these must have no cycle. The server's revisions are not used.
package listappend

import (
	"fmt"
	"strings"

	"rallypoint/faults/history"
)

// Step appends to one list or reads it.
type Step struct {
	Key int
	// Element is what the step appends, and unique in the history. It is 0 for a read.
	Element int `json:",omitempty"`
	// List is the result of a read. It is ignored unless the transaction's outcome is OK.
	List []int `json:",omitempty"`
}

// Transaction is a call whose steps must take effect together. An aborted one has the outcome Failed.
type Transaction struct {
	history.Call
	Steps []Step
}

// origin describes the step that appends an element.
type origin struct {
	transaction, key int
	// previous and next are the elements that the same transaction appends to that list, or 0.
	previous, next int
	wasRead        bool
}

type checker struct {
	transactions []Transaction
	origins      map[int]*origin
	// longest has the longest read of each list. All other reads must be prefixes of it.
	longest map[int][]int
	// unread has, for each list, the committed transactions whose elements are not in the longest read.
	unread map[int][]int
	// committed is true for the transactions that were acknowledged or whose elements were read.
	committed []bool
	graph     graph
	anomalies []string
}

// Check returns the anomalies of a history. Each begins with its name. Tn is the transaction at index n.
func Check(transactions []Transaction) []string {
	c := checker{transactions: transactions, origins: map[int]*origin{}, longest: map[int][]int{},
		unread: map[int][]int{}, committed: make([]bool, len(transactions)), graph: realTimeGraph(transactions)}
	for id := range transactions {
		c.index(id)
	}
	for key, list := range c.longest {
		c.orderWrites(key, list)
	}
	for _, origin := range c.origins {
		if !origin.wasRead && c.committed[origin.transaction] {
			c.unread[origin.key] = append(c.unread[origin.key], origin.transaction)
			c.graph.add(c.writer(last(c.longest[origin.key])), origin.transaction, writeWrite)
		}
	}
	for id, transaction := range transactions {
		if transaction.Outcome == history.OK {
			c.orderReads(id)
		}
	}
	c.reportCycles()
	return c.anomalies
}

func (c *checker) report(format string, arguments ...any) {
	c.anomalies = append(c.anomalies, fmt.Sprintf(format, arguments...))
}

func (c *checker) writer(element int) int {
	if origin := c.origins[element]; origin != nil {
		return origin.transaction
	}
	return noNode
}

func (c *checker) index(id int) {
	c.committed[id] = c.transactions[id].Outcome == history.OK
	appended := map[int]int{}
	for _, step := range c.transactions[id].Steps {
		if step.Element != 0 {
			previous := appended[step.Key]
			if previous != 0 {
				c.origins[previous].next = step.Element
			}
			c.origins[step.Element] = &origin{transaction: id, key: step.Key, previous: previous}
			appended[step.Key] = step.Element
		} else if c.transactions[id].Outcome == history.OK && len(step.List) > len(c.longest[step.Key]) {
			c.longest[step.Key] = step.List
		}
	}
}

func (c *checker) orderWrites(key int, list []int) {
	for position, element := range list {
		origin, previous := c.origins[element], last(list[:position])
		switch {
		case origin == nil || origin.key != key:
			c.report("garbage: no transaction appends %d to list %d", element, key)
			continue
		case origin.wasRead:
			c.report("duplicate: list %d has %d twice: %v", key, element, list)
			continue
		case c.transactions[origin.transaction].Outcome == history.Failed:
			c.report("G1a: list %d has %d from the aborted T%d", key, element, origin.transaction)
		case origin.previous != 0 && origin.previous != previous,
			origin.next != 0 && position+1 < len(list) && origin.next != list[position+1]:
			c.report("split appends: list %d does not have the elements of T%d in a row: %v", key, origin.transaction, list)
		}
		origin.wasRead, c.committed[origin.transaction] = true, true
		c.graph.add(c.writer(previous), origin.transaction, writeWrite)
	}
}

func (c *checker) orderReads(id int) {
	appended := map[int]int{}
	for _, step := range c.transactions[id].Steps {
		if step.Element != 0 {
			appended[step.Key] = step.Element
			continue
		}
		longest, newest, own := c.longest[step.Key], last(step.List), appended[step.Key]
		if !isPrefix(step.List, longest) {
			c.report("incompatible order: T%d reads list %d as %v, another one as %v", id, step.Key, step.List, longest)
			continue
		}
		writer := c.writer(newest)
		if (own != 0 || writer == id) && newest != own {
			c.report("internal: T%d reads list %d as %v, which contradicts its own appends", id, step.Key, step.List)
		} else if writer != id && writer != noNode && c.origins[newest].next != 0 {
			c.report("G1b: T%d reads list %d as %v, an intermediate state of T%d", id, step.Key, step.List, writer)
		}
		c.graph.add(writer, id, writeRead)
		if len(step.List) < len(longest) {
			c.graph.add(id, c.writer(longest[len(step.List)]), readWrite)
			continue
		}
		for _, later := range c.unread[step.Key] {
			c.graph.add(id, later, readWrite)
		}
	}
}

// reportCycles reports one cycle of each component, under the name that needs the fewest kinds of edges.
func (c *checker) reportCycles() {
	reported := map[int]bool{}
	for weakest, name := range [...]string{writeWrite: "G0", writeRead: "G1c", readWrite: "G2", realTime: "real-time cycle"} {
		for _, component := range c.graph.components(dependency(weakest)) {
			known := false
			for _, node := range component {
				known = known || reported[node]
			}
			if !known {
				reported[component[0]] = true
				c.report("%s: %s", name, c.describe(c.graph.cycle(component, dependency(weakest))))
			}
		}
	}
}

func (c *checker) describe(cycle []edge) string {
	var text strings.Builder
	text.WriteString(fmt.Sprintf("T%d", cycle[len(cycle)-1].to))
	for _, edge := range cycle {
		if edge.to < len(c.transactions) {
			transaction := c.transactions[edge.to]
			text.WriteString(fmt.Sprintf(" -%v-> T%d (%.3f to %.3f s)", edge.kind, edge.to, transaction.Start.Seconds(), transaction.End.Seconds()))
		}
	}
	return text.String()
}

func last(list []int) int {
	if len(list) == 0 {
		return 0
	}
	return list[len(list)-1]
}

func isPrefix(prefix, list []int) bool {
	for i := range prefix {
		if i >= len(list) || prefix[i] != list[i] {
			return false
		}
	}
	return true
}
