package listappend

import (
	"sort"

	"rallypoint/faults/history"
)

// dependency says why one transaction must precede another one.
type dependency int

const (
	writeWrite dependency = iota // The second appends after the first.
	writeRead                    // The second reads an element of the first.
	readWrite                    // The first does not see an element of the second.
	realTime                     // The first was answered before the second began.
)

func (d dependency) String() string { return [...]string{"ww", "wr", "rw", "rt"}[d] }

const noNode = -1

type edge struct {
	to   int
	kind dependency
}

// graph lists the edges that leave each node. The first half of the nodes are the transactions.
// The second half is a chain of their start times, with which real-time order needs only a linear number of edges.
type graph [][]edge

func (g graph) add(from, to int, kind dependency) {
	if from != to && from != noNode && to != noNode {
		g[from] = append(g[from], edge{to, kind})
	}
}

func realTimeGraph(transactions []Transaction) graph {
	count := len(transactions)
	g, byStart := make(graph, 2*count), make([]int, count)
	for id := range byStart {
		byStart[id] = id
	}
	sort.Slice(byStart, func(i, j int) bool { return transactions[byStart[i]].Start < transactions[byStart[j]].Start })
	for position, id := range byStart {
		g.add(count+position, id, realTime)
		if position > 0 {
			g.add(count+position-1, count+position, realTime)
		}
		// A transaction without an answer may take effect at any later time.
		later := sort.Search(count, func(i int) bool { return transactions[byStart[i]].Start > transactions[id].End })
		if transactions[id].Outcome == history.OK && later < count {
			g.add(id, count+later, realTime)
		}
	}
	return g
}

// components returns the strongly connected components with more than one node, each sorted, using the kinds
// of edges up to weakest. It is Tarjan's algorithm without recursion, because paths are as long as the history.
func (g graph) components(weakest dependency) (found [][]int) {
	// place is a node's position on the stack, counted from 1. It is 0 before the visit and finished after it.
	place, low, nextEdge := make([]int, len(g)), make([]int, len(g)), make([]int, len(g))
	finished := len(g) + 1
	var stack, path []int
	enter := func(node int) {
		stack, path = append(stack, node), append(path, node)
		place[node], low[node] = len(stack), len(stack)
	}
	for root := range g {
		if place[root] == 0 {
			enter(root)
		}
		for len(path) > 0 {
			node := last(path)
			if nextEdge[node] < len(g[node]) {
				edge := g[node][nextEdge[node]]
				if edge.kind <= weakest && place[edge.to] == 0 {
					enter(edge.to)
					continue
				}
				if edge.kind <= weakest && low[edge.to] < low[node] {
					low[node] = low[edge.to]
				}
				nextEdge[node]++
				continue
			}
			path = path[:len(path)-1]
			if low[node] == place[node] {
				component := stack[place[node]-1:]
				stack = stack[:place[node]-1]
				for _, member := range component {
					place[member], low[member] = finished, finished
				}
				if len(component) > 1 {
					sort.Ints(component)
					found = append(found, append([]int(nil), component...))
				}
			}
		}
	}
	return found
}

// cycle returns a shortest cycle through the first node of a component, which is a transaction.
func (g graph) cycle(component []int, weakest dependency) (cycle []edge) {
	start, unvisited := component[0], map[int]bool{}
	for _, node := range component {
		unvisited[node] = true
	}
	back := map[int]edge{}
	for queue := []int{start}; unvisited[start]; queue = queue[1:] {
		for _, next := range g[queue[0]] {
			if next.kind <= weakest && unvisited[next.to] {
				delete(unvisited, next.to)
				back[next.to] = edge{queue[0], next.kind}
				queue = append(queue, next.to)
			}
		}
	}
	for node := start; node != start || len(cycle) == 0; node = back[node].to {
		cycle = append(cycle, edge{node, back[node].kind})
	}
	for i, j := 0, len(cycle)-1; i < j; i, j = i+1, j-1 {
		cycle[i], cycle[j] = cycle[j], cycle[i]
	}
	return cycle
}
