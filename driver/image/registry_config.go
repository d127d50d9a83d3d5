// This file defines a node's registry settings: mirrors, insecure registries and certificates.

package image

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/distribution/reference"
	oci "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/text/registryhost"
)

// Registries configures a node's access to registries. Registries and mirrors are identified as in
// image names: by host, with the port unless it is the default.
type Registries struct {
	Keys AuthConfig // credentials for mirrors, and for tasks that have none
	// Mirrors lists, by registry, the mirrors to try first, such as "https://mirror.example:5000"
	// for "docker.io". An address may have a path.
	Mirrors map[string][]string
	// Insecure lists the registries and mirrors, or their networks in CIDR notation, that may use
	// plain HTTP or an unverified certificate. Loopback addresses always may.
	Insecure []string
	// CAFiles lists, by registry or mirror, PEM files with CA certificates to trust in addition to
	// the host's.
	CAFiles map[string][]string
	// CertsDir has a directory for each registry or mirror, in Docker's layout: CA certificates in
	// *.crt, and client certificates in *.cert and *.key. "" means /etc/docker/certs.d.
	CertsDir string
	// TokenServers lists, by registry or mirror, the token servers that it may use although they
	// have a private address, such as "https://10.0.0.7:8443".
	TokenServers map[string][]string

	platform *oci.Platform // to select from an index; nil means the host's
}

// Validate checks the syntax of the mirror and token server addresses.
func (r Registries) Validate() error {
	var errs []error
	for _, mirror := range allValues(r.Mirrors) {
		if _, err := parseAddress(mirror); err != nil {
			errs = append(errs, fmt.Errorf("invalid registry mirror: %w", err))
		}
	}
	for _, server := range allValues(r.TokenServers) {
		if _, err := parseAddress(server); err != nil {
			errs = append(errs, fmt.Errorf("invalid token server: %w", err))
		}
	}
	return errors.Join(errs...)
}

func allValues(byHost map[string][]string) (all []string) {
	for _, values := range byHost {
		all = append(all, values...)
	}
	slices.Sort(all)
	return all
}

// parseAddress parses the address of a mirror or token server. The scheme defaults to HTTPS.
func parseAddress(address string) (*url.URL, error) {
	if strings.Contains(address, "@") { // the address must not appear in the error
		return nil, errors.New("the address contains credentials: store them with `docker login` instead")
	}
	full := address
	if !strings.Contains(full, "://") {
		full = "https://" + full
	}
	u, err := url.Parse(full)
	if err != nil || u.Hostname() == "" || u.Scheme != "https" && u.Scheme != "http" || u.RawQuery != "" {
		return nil, fmt.Errorf("%q is not an address such as https://host:5000", address)
	}
	return u, nil
}

// endpoints returns the sources of an image, mirrors first.
func (r Registries) endpoints(ctx context.Context, ref reference.Named, own *Credentials) ([]*endpoint, error) {
	domain, repository := reference.Domain(ref), reference.Path(ref)
	if own.isLogin() && !registryhost.Same(own.LoginRegistry, domain) {
		return nil, driver.Invalidf("the namespace's login is for %s, but the image is on %s: correct the image's name", own.LoginRegistry, domain)
	}
	var all []*endpoint
	for _, address := range r.Mirrors[domain] {
		mirror, err := parseAddress(address)
		if err != nil {
			return nil, fmt.Errorf("invalid registry mirror: %w", err)
		}
		auth, err := r.Keys.For(ctx, registryhost.Of(mirror.Host))
		if err != nil {
			return nil, err
		}
		for _, layout := range mirrorLayouts(mirror.Path) {
			all = append(all, &endpoint{registries: r, host: registryhost.Of(mirror.Host), plainHTTP: mirror.Scheme == "http", upstream: domain,
				apiPath: layout.apiPath, repository: path.Join(layout.project, repository), auth: auth})
		}
	}
	return append(all, &endpoint{registries: r, host: domain, apiPath: "/v2", repository: repository, auth: own}), nil
}

// mirrorLayout says where a mirror serves the registry API, and under which project it keeps the
// upstream registry's repositories.
type mirrorLayout struct{ apiPath, project string }

// mirrorLayouts interprets the path of a mirror's address. Without a "v2" segment, it can be a
// project, as in Harbor and Podman, or a prefix of the API, as in Docker and containerd.
func mirrorLayouts(mirrorPath string) []mirrorLayout {
	clean := path.Clean("/" + mirrorPath)
	if clean == "/" {
		return []mirrorLayout{{apiPath: "/v2"}}
	}
	if prefix, project, ok := strings.Cut(clean+"/", "/v2/"); ok {
		return []mirrorLayout{{prefix + "/v2", strings.TrimSuffix(project, "/")}}
	}
	return []mirrorLayout{{"/v2", clean[1:]}, {apiPath: clean + "/v2"}}
}

// hostPort returns a URL's host as image names spell it, without the scheme's default port.
func hostPort(u *url.URL) string {
	defaultPort := ":443"
	if u.Scheme == "http" {
		defaultPort = ":80"
	}
	return strings.TrimSuffix(strings.ToLower(u.Host), defaultPort)
}

// isInsecure reports whether a host may use plain HTTP or an unverified certificate.
func (r Registries) isInsecure(host string) bool {
	name := (&url.URL{Host: host}).Hostname()
	address, _ := netip.ParseAddr(name)
	return name == "localhost" || address.IsLoopback() || slices.ContainsFunc(r.Insecure, func(entry string) bool {
		if network, err := netip.ParsePrefix(entry); err == nil {
			return network.Contains(address)
		}
		return strings.EqualFold(registryhost.Of(entry), host)
	})
}

// addCertificates adds a host's CA certificates to c, and if withClient is set, its client
// certificates. The files are read for each pull, so changes need no restart.
func (r Registries) addCertificates(c *tls.Config, host string, withClient bool) error {
	caFiles := slices.Clone(r.CAFiles[host])
	dir := filepath.Join(cmp.Or(r.CertsDir, "/etc/docker/certs.d"), host)
	var entries []fs.DirEntry
	if strings.Trim(host, ".") != "" { // a redirect can name any host
		var err error
		if entries, err = os.ReadDir(dir); err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrPermission) {
			return fmt.Errorf("read the certificates of %s: %w", host, err)
		}
	}
	for _, entry := range entries {
		file := filepath.Join(dir, entry.Name())
		switch extension := filepath.Ext(file); {
		case extension == ".crt":
			caFiles = append(caFiles, file)
		case extension == ".cert" && withClient:
			pair, err := tls.LoadX509KeyPair(file, strings.TrimSuffix(file, extension)+".key")
			if err != nil {
				return fmt.Errorf("read the client certificate %s: %w: a CA certificate needs the extension .crt", file, err)
			}
			c.Certificates = append(c.Certificates, pair)
		}
	}
	for _, file := range caFiles {
		content, err := os.ReadFile(file)
		if err != nil {
			return fmt.Errorf("read the CA certificate of %s: %w", host, err)
		}
		if c.RootCAs == nil {
			if c.RootCAs, err = x509.SystemCertPool(); err != nil {
				c.RootCAs = x509.NewCertPool()
			}
		}
		if !c.RootCAs.AppendCertsFromPEM(content) {
			return fmt.Errorf("read the CA certificate of %s: %s contains no certificate in PEM format", host, file)
		}
	}
	return nil
}
