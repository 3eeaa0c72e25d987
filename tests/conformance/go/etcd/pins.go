// Package pins imports what go_suites.py builds, so that `go mod tidy` keeps it in go.mod and go.sum.
package pins

import (
	_ "go.etcd.io/etcd/etcdctl/v3/ctlv3"
	_ "go.etcd.io/etcd/etcdutl/v3/etcdutl"
	_ "go.etcd.io/etcd/tests/v3/common"
	_ "go.etcd.io/etcd/tests/v3/e2e"
	_ "go.etcd.io/etcd/v3/tools/benchmark/cmd" // Its module has the sample configuration file.
)
