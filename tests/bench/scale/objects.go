package main

// Values that are built like the objects of Kubernetes, so that they compress like them. They have protobuf's short
// fields, random identifiers and hashes, and the JSON of managedFields, which repeats the names of the fields.
//
// The model is the sample pod and the sample node in the module k8s.io/apiserver v0.38.0. As protobuf, LZ4 shrinks
// that pod 2.7 times, and that node 1.8 times. Leases and events had no sample. `scale samples FOLDER` writes
// values for such a comparison. All values are made before the load begins, and a write only picks one.

import (
	"fmt"
	"math/rand"
	"os"
	"path/filepath"
	"strings"
)

// Equal values are so far apart that no codec finds them.
const poolBytes = 8 << 20

// objectPools has the values of each kind, by the prefix of its keys.
var objectPools map[string][][]byte

var vocabulary = strings.Fields(`account agent api audit backend batch billing broker bucket cache canary catalog checkpoint
	client cluster config console data database debug deploy driver endpoint engine exporter feature frontend gateway
	health index ingress inventory kernel ledger level limit loader memory metrics mirror model monitor network operator
	payment platform policy primary probe proxy queue region registry replica router runtime sampler scheduler search
	secret server session shard storage stream system tenant timeout token tracing trainer upload vault worker`)

type objectMaker struct{ *rand.Rand }

func (g objectMaker) words(n int, separator string) string {
	chosen := make([]string, n)
	for i := range chosen {
		chosen[i] = vocabulary[g.Intn(len(vocabulary))]
	}
	return strings.Join(chosen, separator)
}

func (g objectMaker) hex(digits int) string {
	random := make([]byte, (digits+1)/2)
	g.Read(random)
	return fmt.Sprintf("%x", random)[:digits]
}

func (g objectMaker) uid() string {
	return strings.Join([]string{g.hex(8), g.hex(4), g.hex(4), g.hex(4), g.hex(12)}, "-")
}

func (g objectMaker) time() message { return message{}.number(1, 1_800_000_000+g.Int63n(1_000_000)) }

func (g objectMaker) image() string { return "registry.example.com/" + g.words(2, "/") }

func texts(all ...string) (m message) {
	for i, text := range all {
		m = m.text(i+1, text)
	}
	return m
}

// fieldSet has the members of an object in managedFields.
func fieldSet(names ...string) string {
	return `".":{},"f:` + strings.Join(names, `":{},"f:`) + `":{}`
}

func listItem(key, value, fields string) string {
	return fmt.Sprintf(`"k:{\"%s\":\"%s\"}":{%s},`, key, value, fields)
}

func (g objectMaker) managedFields(manager, fields string) message {
	return texts(manager, "Update", "v1").bytes(4, g.time()).text(6, "FieldsV1").text(7, "{"+fields+"}")
}

func (g objectMaker) metadata(kind, name string, labels int) message {
	m := append(message("k8s\x00"), texts("v1", kind, name, g.words(2, "-"), g.uid())...).bytes(8, g.time())
	var keys []string
	for range labels {
		keys = append(keys, g.words(1, "")+".kubernetes.io/"+g.words(1+g.Intn(2), "-"))
		m = m.bytes(11, texts(keys[len(keys)-1], g.words(1+g.Intn(2), "-")))
	}
	if labels > 0 {
		m = m.bytes(12, g.managedFields("kube-controller-manager", `"f:metadata":{"f:labels":{`+fieldSet(keys...)+"}}"))
	}
	return m
}

func (g objectMaker) conditions(n int) (m message) {
	fields := ""
	for range n {
		kind := g.words(2, "")
		m = m.bytes(2, texts(kind, "False", g.words(3, ""), g.words(5, " ")).bytes(5, g.time()))
		fields += listItem("type", kind, fieldSet("lastProbeTime", "lastTransitionTime", "message", "reason", "status", "type"))
	}
	return m.bytes(12, g.managedFields("kubelet", `"f:status":{"f:conditions":{`+fields+"}}"))
}

func (g objectMaker) variables(n int) [][2]string {
	made := make([][2]string, n)
	for i := range made {
		made[i] = [2]string{strings.ToUpper(g.words(2, "_")), g.words(1+g.Intn(4), ".")}
	}
	return made
}

// container has the specification, the managed fields and the status of one.
func (g objectMaker) container(variables [][2]string, mount message) message {
	name, image, fields := g.words(1, ""), g.image(), ""
	m := texts(name, image, "/dev/termination-log", "IfNotPresent", "File").bytes(9, mount)
	for _, variable := range variables {
		m = m.bytes(7, texts(variable[:]...))
		fields += listItem("name", variable[0], fieldSet("name", "value"))
	}
	fields = `"f:env":{` + fields + "}," +
		fieldSet("image", "imagePullPolicy", "name", "resources", "terminationMessagePath", "terminationMessagePolicy")
	status := texts(name, image, image+"@sha256:"+g.hex(64), "containerd://"+g.hex(64)).bytes(5, g.time()).bytes(9, mount)
	return m.text(12, listItem("name", name, fields)).bytes(8, status)
}

func (g objectMaker) pod(size int) message {
	m := append(g.metadata("Pod", g.words(2, "-")+"-"+g.hex(15), 24), g.conditions(5)...)
	mount := texts("kube-api-access-"+g.hex(5), "/var/run/secrets/kubernetes.io/serviceaccount")
	shared := g.variables(2)
	for len(m) < size {
		m = m.bytes(2, g.container(append(g.variables(8), shared...), mount))
	}
	return m
}

func (g objectMaker) node(size int) message {
	m := append(g.metadata("Node", "node-"+g.hex(8), 12), g.conditions(5)...)
	for len(m) < size {
		image := g.image()
		m = m.bytes(8, texts(image+"@sha256:"+g.hex(64), image+":v"+g.hex(2)).number(3, g.Int63n(1e9)))
	}
	return m
}

func (g objectMaker) lease(size int) message {
	node, uid := "node-"+g.hex(8), g.uid()
	m := g.metadata("Lease", node, 0).bytes(13, texts("Node", node, uid, "v1")).bytes(2, texts(node).bytes(4, g.time()))
	for len(m) < size {
		m = m.bytes(12, g.managedFields("kubelet", `"f:metadata":{"f:ownerReferences":{`+listItem("uid", uid, "")+
			`}},"f:spec":{`+fieldSet("holderIdentity", "leaseDurationSeconds", "renewTime")+"}"))
	}
	return m
}

func (g objectMaker) event(size int) message {
	pod := g.words(2, "-") + "-" + g.hex(15)
	m := g.metadata("Event", pod+"."+g.hex(16), 0).bytes(2, texts("Pod", pod, g.uid(), "v1"))
	m = m.bytes(12, g.managedFields("kubelet", fieldSet("count", "firstTimestamp", "involvedObject", "lastTimestamp",
		"message", "reason", "reportingComponent", "reportingInstance", "source", "type")))
	for len(m) < size {
		m = m.bytes(4, texts(g.words(1, ""), g.words(6, " ")+" "+g.image(), "node-"+g.hex(8)).bytes(6, g.time()))
	}
	return m
}

// makeObjects gives the same values in each run.
func makeObjects() {
	g := objectMaker{rand.New(rand.NewSource(1))}
	pool := func(size int, makeOne func(int) message) [][]byte {
		values := make([][]byte, 1+poolBytes/max(size, leaseBytes))
		for i := range values {
			values[i] = makeOne(size)[:size]
		}
		return values
	}
	objectPools = map[string][][]byte{pods: pool(*valueBytes, g.pod), nodes: pool(nodeBytes, g.node),
		nodeLeases: pool(leaseBytes, g.lease), events: pool(eventBytes, g.event)}
}

// objectFor returns a value of the key's kind.
func objectFor(key string) []byte {
	const root = len("/registry/")
	values := objectPools[key[:root+strings.IndexByte(key[root:], '/')+1]]
	return values[rand.Intn(len(values))]
}

func writeSamples(folder string) {
	makeObjects()
	must(os.MkdirAll(folder, 0o777))
	for prefix, values := range objectPools {
		for i, value := range values[:min(20, len(values))] {
			must(os.WriteFile(filepath.Join(folder, fmt.Sprint(filepath.Base(prefix), "-", i)), value, 0o666))
		}
	}
}
