// This file reads credentials for registry authentication from `docker login` files and credential
// helpers.

package image

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strings"
	"time"

	"github.com/cluster/cluster/internal/text/registryhost"
)

// Credentials authenticate to a registry. They must never appear in messages, labels or logs.
type Credentials struct {
	Username, Password string
	IdentityToken      string // replaces Username and Password, if the registry issued one
	ServerAddress      string // the registry address under which they were found
	// LoginRegistry is set for a namespace's login. It is the only registry that may receive them.
	LoginRegistry string `json:",omitempty"`
}

// AuthConfig configures where a node finds registry credentials. The zero value uses the `docker login`
// file of the agent's user.
type AuthConfig struct {
	File   string // in the format of `docker login`
	Helper string // docker-credential-<Helper> is run for registries not in the file
}

// For returns the credentials for a registry, or nil if there are none.
func (c AuthConfig) For(ctx context.Context, domain string) (*Credentials, error) {
	path := c.File
	if path == "" && c.Helper == "" {
		path = DockerConfigPath()
	}
	if path != "" {
		known, err := readDockerConfig(path)
		if err != nil {
			return nil, err
		}
		if found, err := known.credentials(ctx, domain); err != nil || found != nil {
			return found, err
		}
	}
	if c.Helper != "" {
		return runCredentialHelper(ctx, c.Helper, serverAddress(domain))
	}
	return nil, nil
}

// dockerConfig is the config.json written by `docker login`. It holds credentials, or names
// credential helpers.
type dockerConfig struct {
	Auths       map[string]struct{ Auth, Username, Password, IdentityToken string }
	CredsStore  string            // default helper: docker-credential-<name>
	CredHelpers map[string]string // helper by registry
}

// DockerConfigPath returns the path of the current user's config.json, or "" if it does not exist.
func DockerConfigPath() string {
	dir := os.Getenv("DOCKER_CONFIG")
	if dir == "" {
		home := os.Getenv("HOME")
		if usr, err := user.Current(); home == "" && err == nil { // services may have no HOME
			home = usr.HomeDir
		}
		dir = filepath.Join(home, ".docker")
	}
	path := filepath.Join(dir, "config.json")
	if _, err := os.Stat(path); err != nil {
		return ""
	}
	return path
}

func readDockerConfig(path string) (dockerConfig, error) {
	var l dockerConfig
	content, err := os.ReadFile(path)
	if err != nil {
		return l, fmt.Errorf("read registry credentials: %w", err)
	}
	if err := json.Unmarshal(content, &l); err != nil {
		return l, fmt.Errorf("read registry credentials: %s is not valid JSON in the format of docker login", path)
	}
	return l, nil
}

// credentials looks up a registry's credentials in the same order as Docker. It returns nil if
// there are none.
func (c dockerConfig) credentials(ctx context.Context, domain string) (*Credentials, error) {
	for address, helper := range c.CredHelpers {
		if registryhost.Of(address) == registryhost.Of(domain) {
			return runCredentialHelper(ctx, helper, serverAddress(domain))
		}
	}
	for address, entry := range c.Auths {
		if registryhost.Of(address) != registryhost.Of(domain) {
			continue
		}
		auth := Credentials{
			Username: entry.Username, Password: entry.Password, IdentityToken: entry.IdentityToken, ServerAddress: address,
		}
		if entry.Auth != "" {
			user, password, err := decodeAuth(entry.Auth)
			if err != nil {
				return nil, fmt.Errorf("read registry credentials: the entry for %s is not a base64-encoded user:password", address)
			}
			auth.Username, auth.Password = user, password
		}
		switch {
		case auth.Username != "" || auth.IdentityToken != "":
			return &auth, nil
		case c.CredsStore != "": // the file only names the registry; the helper has the secret
			return runCredentialHelper(ctx, c.CredsStore, address)
		}
	}
	if c.CredsStore != "" {
		return runCredentialHelper(ctx, c.CredsStore, serverAddress(domain))
	}
	return nil, nil
}

// serverAddress returns the key under which Docker stores a registry's credentials.
func serverAddress(domain string) string {
	if registryhost.Of(domain) == "docker.io" {
		return "https://index.docker.io/v1/"
	}
	return domain
}

// helperTimeout limits the run time of a credential helper.
const helperTimeout = 30 * time.Second

// runCredentialHelper gets a registry's credentials from docker-credential-<name>, or nil if it has
// none. The helper's output may be secret, and is never included in errors.
func runCredentialHelper(ctx context.Context, name, address string) (*Credentials, error) {
	program := "docker-credential-" + name
	failed := func(cause any) error {
		return fmt.Errorf("run %s to get the credentials for %s: %v", program, address, cause)
	}
	if strings.ContainsAny(name, `/\`) {
		return nil, failed("invalid executable name")
	}
	ctx, cancel := context.WithTimeout(ctx, helperTimeout)
	defer cancel()
	command := exec.CommandContext(ctx, program, "get")
	command.Stdin = strings.NewReader(address)
	command.WaitDelay = time.Second
	if usr, err := user.Current(); os.Getenv("HOME") == "" && err == nil {
		command.Env = append(os.Environ(), "HOME="+usr.HomeDir)
	}
	output, err := command.Output()
	switch _, ended := errors.AsType[*exec.ExitError](err); {
	case ctx.Err() != nil:
		return nil, failed(fmt.Sprintf("no response within %v", helperTimeout))
	case ended && bytes.Contains(output, []byte("credentials not found")):
		return nil, nil
	case errors.Is(err, exec.ErrNotFound):
		return nil, failed("not found in the PATH of this node's agent: install it there")
	case err != nil:
		return nil, failed(fmt.Sprintf("%v; test it manually: echo %s | %s get", err, address, program))
	}
	var found struct{ Username, Secret string }
	if json.Unmarshal(output, &found) != nil {
		return nil, failed("its output is not JSON")
	}
	if found.Username == "<token>" {
		return &Credentials{IdentityToken: found.Secret, ServerAddress: address}, nil
	}
	return &Credentials{Username: found.Username, Password: found.Secret, ServerAddress: address}, nil
}

// decodeAuth decodes a base64-encoded "user:password".
func decodeAuth(text string) (user, password string, err error) {
	pair, err := base64.StdEncoding.DecodeString(text)
	user, password, ok := strings.Cut(string(pair), ":")
	if err == nil && !ok {
		err = errors.New("no colon")
	}
	return user, strings.TrimRight(password, "\x00"), err
}
