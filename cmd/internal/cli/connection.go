// This file creates the API client: the agent address, token, namespace and TLS settings.

package cli

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// DefaultAddress is the URL of a local agent with the default configuration.
const DefaultAddress = "http://127.0.0.1:4646"

// Client returns an API client for the agent that the flags or environment select, or else for the
// saved login's cluster, or else for the local agent.
func (c *Context) Client() (*api.Client, error) {
	config := api.Config{
		Address:   c.Address(),
		Token:     c.Setting("token", "TOKEN", ""),
		Namespace: c.Namespace(""),
		Region:    c.Setting("region", "REGION", ""),
	}
	login, err := c.SavedLogin()
	if err != nil {
		return nil, err
	}
	if login != nil {
		config.Address = "https://" + login.Addresses[0] // the transport also tries the other addresses
		config.Token = cmp.Or(config.Token, login.Secret)
		config.HTTP = &http.Client{Transport: login.Transport()}
		return api.New(config)
	}
	if !strings.Contains(config.Address, "://") {
		config.Address = "http://" + config.Address
	}
	if strings.HasPrefix(config.Address, "https:") {
		if config.TLS, err = c.tlsConfig(); err != nil {
			return nil, err
		}
	}
	return api.New(config)
}

// Namespace returns the namespace from the flag, the environment or the saved login, or else
// fallback.
func (c *Context) Namespace(fallback string) string {
	return c.Setting("namespace", "NAMESPACE", cmp.Or(c.LoginNamespace(), fallback))
}

// LoginNamespace returns the saved login's namespace, or "". It ignores errors, which client
// reports.
func (c *Context) LoginNamespace() string {
	if login, _ := c.SavedLogin(); login != nil {
		return login.Namespace
	}
	return ""
}

// Address returns the agent's URL, or the comma-separated URLs of the saved login.
func (c *Context) Address() string {
	if login, _ := c.SavedLogin(); login != nil {
		return "https://" + strings.Join(login.Addresses, ", https://")
	}
	return c.Setting("address", "ADDR", DefaultAddress)
}

// isTokenUnknown reports whether the command uses a token that the cluster does not know. Any valid
// token may read itself.
func (c *Context) isTokenUnknown() bool {
	client, err := c.Client()
	if err != nil || !client.HasToken() {
		return false
	}
	defer client.Close()
	_, _, err = client.Token(c.Ctx(), "self", api.Query{})
	return cluster.CodeOf(err) == cluster.CodeForbidden
}

// tokenSourceHint says where the command's token comes from and how to replace it.
func (c *Context) tokenSourceHint() string {
	if c.String("token") != "" {
		return "The token comes from -token: pass another one, or omit the flag"
	}
	for _, name := range []string{"CLUSTER_TOKEN", "NOMAD_TOKEN"} {
		if c.App.Getenv(name) != "" {
			return fmt.Sprintf("The token comes from %s: run `unset %s`, or set another token", name, name)
		}
	}
	return "The token comes from your saved login: pass a new login token from `cluster access add` to `cluster login -`, or run `cluster logout`"
}

// certificateHint suggests a fix for an agent certificate that failed verification.
func (c *Context) certificateHint() string {
	if c.Setting("ca-cert", "CACERT", "") != "" || c.Setting("ca-path", "CAPATH", "") != "" {
		return "check that -ca-cert (CLUSTER_CACERT) is this cluster's CA certificate, which is identity/ca.crt in the data directory of every node"
	}
	return "to trust the cluster's servers, run `cluster login -` with a login token from `cluster access add`, or pass -ca-cert FILE with identity/ca.crt from a node's data directory"
}

// tlsConfig returns the TLS settings for verifying the agent and presenting a client certificate.
func (c *Context) tlsConfig() (*tls.Config, error) {
	config := &tls.Config{ServerName: c.Setting("tls-server-name", "TLS_SERVER_NAME", "")}
	skip, _ := strconv.ParseBool(cmp.Or(c.App.Getenv("CLUSTER_SKIP_VERIFY"), c.App.Getenv("NOMAD_SKIP_VERIFY")))
	config.InsecureSkipVerify = skip || c.Bool("tls-skip-verify")
	files := []string{}
	if file := c.Setting("ca-cert", "CACERT", ""); file != "" {
		files = append(files, file)
	} else if dir := c.Setting("ca-path", "CAPATH", ""); dir != "" {
		entries, err := os.ReadDir(dir)
		if err != nil {
			return nil, fmt.Errorf("read CA certificates: %w", err)
		}
		for _, e := range entries {
			if !e.IsDir() {
				files = append(files, filepath.Join(dir, e.Name()))
			}
		}
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			return nil, fmt.Errorf("read CA certificates: %w", err)
		}
		if config.RootCAs == nil {
			config.RootCAs = x509.NewCertPool()
		}
		if !config.RootCAs.AppendCertsFromPEM(text) {
			return nil, cluster.Errorf(cluster.CodeInvalid, "read CA certificates: %s contains no PEM certificate", file)
		}
	}
	certificate, key := c.Setting("client-cert", "CLIENT_CERT", ""), c.Setting("client-key", "CLIENT_KEY", "")
	if certificate == "" && key == "" {
		return config, nil
	}
	pair, err := tls.LoadX509KeyPair(certificate, cmp.Or(key, certificate))
	if err != nil {
		return nil, fmt.Errorf("read client certificate: %w", err)
	}
	config.Certificates = []tls.Certificate{pair}
	return config, nil
}

// Setting returns a flag's value, or else the CLUSTER_ or NOMAD_ environment variable with the
// suffix, or else fallback.
func (c *Context) Setting(flag, suffix, fallback string) string {
	if v := c.String(flag); v != "" {
		return v
	}
	for _, prefix := range []string{"CLUSTER_", "NOMAD_"} {
		if v := c.App.Getenv(prefix + suffix); v != "" {
			return v
		}
	}
	return fallback
}

// UnreachableError reports that the connection to an agent failed.
type UnreachableError struct {
	Address string
	cause   error
}

func (e *UnreachableError) Error() string {
	why := ""
	if !errors.Is(e.cause, syscall.ECONNREFUSED) && !errors.Is(e.cause, syscall.ENOENT) {
		why = fmt.Sprintf(" (%v)", e.cause)
	}
	remedy := "start one with `cluster agent -dev`, or set CLUSTER_ADDR"
	if e.Address == DefaultAddress {
		remedy = "log in to a cluster with `cluster login`, create one with `cluster init`, or start a local agent with `cluster agent -dev`; " +
			"on a node, check `systemctl status cluster`"
	}
	return fmt.Sprintf("cannot reach an agent at %s%s: %s", e.Address, why, remedy)
}

// Unwrap returns the network error.
func (e *UnreachableError) Unwrap() error { return e.cause }

// errCertificateRequired is the TLS alert of a server that requires a client certificate (RFC
// 8446).
const errCertificateRequired = tls.AlertError(116)

// ExplainError adds a remedy to connection and TLS errors, and names the source of an invalid
// token.
func (c *Context) ExplainError(err error) error {
	if cluster.CodeOf(err) == cluster.CodeForbidden && c.isTokenUnknown() {
		return fmt.Errorf("%w. %s", err, c.tokenSourceHint())
	}
	if failed, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return fmt.Errorf("connect to agent at %s: %w: %s", c.Address(), failed, c.certificateHint())
	}
	failed, ok := errors.AsType[*net.OpError](err)
	switch {
	case ok && failed.Op == "dial":
		return &UnreachableError{Address: c.Address(), cause: failed}
	case ok && failed.Err.Error() == errCertificateRequired.Error():
		return fmt.Errorf("%w: this cluster requires a client certificate: specify it with -client-cert and -client-key", errCertificateRequired)
	}
	return err
}

// MaxConcurrentNodeRequests limits how many nodes a command queries at once.
const MaxConcurrentNodeRequests = 16
