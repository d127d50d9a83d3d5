// This file creates the API client: the agent address, token, namespace and TLS settings.

package cmd

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

const defaultAddress = "http://127.0.0.1:4646"

// client returns an API client for the agent that the flags or environment select, or else for the
// saved login's cluster, or else for the local agent.
func (c *cmdContext) client() (*api.Client, error) {
	config := api.Config{
		Address:   c.address(),
		Token:     c.setting("token", "TOKEN", ""),
		Namespace: c.namespace(""),
		Region:    c.setting("region", "REGION", ""),
	}
	login, err := c.savedLogin()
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

// namespace returns the namespace from the flag, the environment or the saved login, or else
// fallback.
func (c *cmdContext) namespace(fallback string) string {
	return c.setting("namespace", "NAMESPACE", cmp.Or(c.loginNamespace(), fallback))
}

// loginNamespace returns the saved login's namespace, or "". It ignores errors, which client
// reports.
func (c *cmdContext) loginNamespace() string {
	if login, _ := c.savedLogin(); login != nil {
		return login.Namespace
	}
	return ""
}

// address returns the agent's URL, or the comma-separated URLs of the saved login.
func (c *cmdContext) address() string {
	if login, _ := c.savedLogin(); login != nil {
		return "https://" + strings.Join(login.Addresses, ", https://")
	}
	return c.setting("address", "ADDR", defaultAddress)
}

// isTokenUnknown reports whether the command uses a token that the cluster does not know. Any valid
// token may read itself.
func (c *cmdContext) isTokenUnknown() bool {
	client, err := c.client()
	if err != nil || !client.HasToken() {
		return false
	}
	defer client.Close()
	_, _, err = client.Token(c.ctx(), "self", api.Query{})
	return cluster.CodeOf(err) == cluster.CodeForbidden
}

// tokenSourceHint says where the command's token comes from and how to replace it.
func (c *cmdContext) tokenSourceHint() string {
	if c.String("token") != "" {
		return "The token comes from -token: pass another one, or omit the flag"
	}
	for _, name := range []string{"CLUSTER_TOKEN", "NOMAD_TOKEN"} {
		if c.app.getenv(name) != "" {
			return fmt.Sprintf("The token comes from %s: run `unset %s`, or set another token", name, name)
		}
	}
	return "The token comes from your saved login: pass a new login token from `cluster access add` to `cluster login -`, or run `cluster logout`"
}

// certificateHint suggests a fix for an agent certificate that failed verification.
func (c *cmdContext) certificateHint() string {
	if c.setting("ca-cert", "CACERT", "") != "" || c.setting("ca-path", "CAPATH", "") != "" {
		return "check that -ca-cert (CLUSTER_CACERT) is this cluster's CA certificate, which is identity/ca.crt in the data directory of every node"
	}
	return "to trust the cluster's servers, run `cluster login -` with a login token from `cluster access add`, or pass -ca-cert FILE with identity/ca.crt from a node's data directory"
}

// tlsConfig returns the TLS settings for verifying the agent and presenting a client certificate.
func (c *cmdContext) tlsConfig() (*tls.Config, error) {
	config := &tls.Config{ServerName: c.setting("tls-server-name", "TLS_SERVER_NAME", "")}
	skip, _ := strconv.ParseBool(cmp.Or(c.app.getenv("CLUSTER_SKIP_VERIFY"), c.app.getenv("NOMAD_SKIP_VERIFY")))
	config.InsecureSkipVerify = skip || c.Bool("tls-skip-verify")
	files := []string{}
	if file := c.setting("ca-cert", "CACERT", ""); file != "" {
		files = append(files, file)
	} else if dir := c.setting("ca-path", "CAPATH", ""); dir != "" {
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
	certificate, key := c.setting("client-cert", "CLIENT_CERT", ""), c.setting("client-key", "CLIENT_KEY", "")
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
