package cluster

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"rallypoint/faults/host/network"
)

// Authority is the certificate authority of one cluster.
type Authority struct {
	path string
	root tls.Certificate
}

func newAuthority(dir string) (authority *Authority, err error) {
	authority = &Authority{path: filepath.Join(dir, "ca.crt")}
	if authority.root, err = authority.issue("test authority"); err != nil {
		return nil, err
	}
	return authority, replacePEM(authority.path, "CERTIFICATE", authority.root.Leaf.Raw)
}

// Client returns the TLS settings of a user.
func (a *Authority) Client(user string) (*tls.Config, error) {
	certificate, err := a.issue(user)
	roots := x509.NewCertPool()
	roots.AddCert(a.root.Leaf)
	return &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{certificate}}, err
}

// issue signs a certificate with a new key. The first one is the root and signs itself.
func (a *Authority) issue(name string, addresses ...net.IP) (tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return tls.Certificate{}, err
	}
	now := time.Now()
	template := &x509.Certificate{
		SerialNumber: big.NewInt(now.UnixNano()),
		Subject:      pkix.Name{CommonName: name},
		NotBefore:    now.AddDate(-1, 0, 0), // The members' clocks jump in both directions.
		NotAfter:     now.AddDate(1, 0, 0),
		IPAddresses:  addresses,
		KeyUsage:     x509.KeyUsageDigitalSignature,
		ExtKeyUsage:  []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	signer := a.root
	if signer.Leaf == nil {
		template.IsCA, template.BasicConstraintsValid, template.KeyUsage = true, true, x509.KeyUsageCertSign
		signer = tls.Certificate{Leaf: template, PrivateKey: key}
	}
	encoded, err := x509.CreateCertificate(rand.Reader, template, signer.Leaf, &key.PublicKey, signer.PrivateKey)
	if err != nil {
		return tls.Certificate{}, err
	}
	leaf, err := x509.ParseCertificate(encoded)
	return tls.Certificate{Certificate: [][]byte{encoded}, PrivateKey: key, Leaf: leaf}, err
}

// RenewCertificate replaces the member's key and then its certificate, without restarting it.
func (m *Member) RenewCertificate() error {
	certificate, err := m.cluster.Authority.issue(m.Name, network.Address(m.Host))
	if err != nil {
		return err
	}
	key, err := x509.MarshalPKCS8PrivateKey(certificate.PrivateKey)
	if err != nil {
		return err
	}
	if err := replacePEM(m.path("member.key"), "PRIVATE KEY", key); err != nil {
		return err
	}
	return replacePEM(m.path("member.crt"), "CERTIFICATE", certificate.Leaf.Raw)
}

// endsWithKeyMismatch is true for the log of a process that started between the two steps of RenewCertificate.
func endsWithKeyMismatch(log string) bool {
	lastLine := lastLineOf(log)
	ours := strings.Contains(lastLine, "can't start") && strings.Contains(lastLine, "does not match the certificate")
	return ours || strings.Contains(lastLine, "private key does not match") // The second text is etcd's.
}

func replacePEM(path, kind string, content []byte) error {
	if err := os.WriteFile(path+".new", pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: content}), 0o600); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}

func (m *Member) securityArguments() []string {
	arguments := []string{"--bcrypt-cost=4"}
	for _, prefix := range []string{"--", "--peer-"} {
		arguments = append(arguments, prefix+"cert-file="+m.path("member.crt"), prefix+"key-file="+m.path("member.key"),
			prefix+"trusted-ca-file="+m.cluster.Authority.path, prefix+"client-cert-auth")
	}
	return arguments
}

func (c *Cluster) enableAuthentication(ctx context.Context) error {
	return c.Retry(ctx, func(ctx context.Context, connection *grpc.ClientConn) error {
		// These steps fail when they are repeated. AuthEnable succeeds only if each has succeeded once.
		auth := etcdserverpb.NewAuthClient(connection)
		_, _ = auth.UserAdd(ctx, &etcdserverpb.AuthUserAddRequest{Name: "root", Password: "root"})
		_, _ = auth.RoleAdd(ctx, &etcdserverpb.AuthRoleAddRequest{Name: "root"})
		_, _ = auth.UserGrantRole(ctx, &etcdserverpb.AuthUserGrantRoleRequest{User: "root", Role: "root"})
		_, err := auth.AuthEnable(ctx, &etcdserverpb.AuthEnableRequest{})
		return err
	})
}
