// Package embed stands in for etcd's package of that name in Kubernetes' storage tests. It has only what these
// tests use, and it starts the program that RALLYPOINT_BINARY names instead of a server in the test's process.
package embed

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
)

const pollInterval = 10 * time.Millisecond

// Config describes a cluster of one member. A zero quota or interval leaves the server's default.
type Config struct {
	Name, Dir, InitialCluster             string
	ListenPeerUrls, AdvertisePeerUrls     []url.URL
	ListenClientUrls, AdvertiseClientUrls []url.URL
	QuotaBackendBytes                     int64
	WatchProgressNotifyInterval           time.Duration

	// These do not reach the server: it always syncs, logs to the test's output, and uses no TLS.
	UnsafeNoFsync    bool
	ZapLoggerBuilder any
	ClientTLSInfo    transport.TLSInfo
}

func NewConfig() *Config { return &Config{Name: "default"} }

func NewZapLoggerBuilder(logger any) any { return logger }

func (config *Config) InitialClusterFromName(name string) string {
	return name + "=" + config.AdvertisePeerUrls[0].String()
}

func (config *Config) arguments() []string {
	arguments := []string{
		"--name=" + config.Name,
		"--data-dir=" + config.Dir,
		"--initial-cluster=" + config.InitialCluster,
		"--listen-peer-urls=" + strings.Join(texts(config.ListenPeerUrls), ","),
		"--initial-advertise-peer-urls=" + strings.Join(texts(config.AdvertisePeerUrls), ","),
		"--listen-client-urls=" + strings.Join(texts(config.ListenClientUrls), ","),
		"--advertise-client-urls=" + strings.Join(texts(config.AdvertiseClientUrls), ","),
		"--log-level=warn",
	}
	if config.QuotaBackendBytes != 0 {
		arguments = append(arguments, fmt.Sprint("--quota-backend-bytes=", config.QuotaBackendBytes))
	}
	if config.WatchProgressNotifyInterval != 0 {
		arguments = append(arguments, fmt.Sprint("--watch-progress-notify-interval=", config.WatchProgressNotifyInterval))
	}
	return arguments
}

func texts(urls []url.URL) (result []string) {
	for _, one := range urls {
		result = append(result, one.String())
	}
	return result
}

// Etcd is a running process. etcd has separate types for the server and its cluster; here it is all three.
type Etcd struct {
	Server *Etcd

	clientURLs []string
	process    *os.Process
	stopping   atomic.Bool
	ready      chan struct{} // Closed when /health has succeeded.
	exited     chan struct{} // Closed when the process has ended.
	failure    chan error    // Gets an error if the process ended without Stop, and is closed at any end.
}

// StartEtcd returns before the server is ready. The caller must call Close.
func StartEtcd(config *Config) (*Etcd, error) {
	binary := os.Getenv("RALLYPOINT_BINARY")
	if binary == "" {
		return nil, errors.New("RALLYPOINT_BINARY is not set; run tests/conformance/go_suites.py")
	}
	command := exec.Command(binary, config.arguments()...)
	command.Stderr = os.Stderr
	if err := command.Start(); err != nil {
		return nil, err
	}
	etcd := &Etcd{
		clientURLs: texts(config.AdvertiseClientUrls),
		process:    command.Process,
		ready:      make(chan struct{}),
		exited:     make(chan struct{}),
		failure:    make(chan error, 1),
	}
	etcd.Server = etcd
	go etcd.awaitExit(command)
	go etcd.awaitHealth()
	return etcd, nil
}

func (etcd *Etcd) awaitExit(command *exec.Cmd) {
	err := command.Wait()
	if !etcd.stopping.Load() {
		etcd.failure <- fmt.Errorf("the server ended during the test: %v", err)
	}
	close(etcd.failure)
	close(etcd.exited)
}

func (etcd *Etcd) awaitHealth() {
	client := http.Client{Timeout: time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
	for {
		if response, err := client.Get(etcd.clientURLs[0] + "/health"); err == nil {
			response.Body.Close()
			if response.StatusCode == http.StatusOK {
				close(etcd.ready)
				return
			}
		}
		select {
		case <-etcd.exited:
			return
		case <-time.After(pollInterval):
		}
	}
}

func (etcd *Etcd) ReadyNotify() <-chan struct{} { return etcd.ready }
func (etcd *Etcd) Err() <-chan error            { return etcd.failure }
func (etcd *Etcd) Cluster() *Etcd               { return etcd }
func (etcd *Etcd) ClientURLs() []string         { return etcd.clientURLs }
func (etcd *Etcd) Close()                       { etcd.Stop() }

// Stop kills the process and waits for its end. No test uses the data afterwards.
func (etcd *Etcd) Stop() {
	etcd.stopping.Store(true)
	etcd.process.Kill()
	<-etcd.exited
}
