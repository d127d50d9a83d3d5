// This file reads and writes the login that `cluster login` saves.

package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/server/link"
)

// LoginFile returns the path of the saved login, or "" if the environment has no home directory.
func (app *App) LoginFile() string {
	dir := app.Getenv("XDG_CONFIG_HOME")
	if home := cmp.Or(app.Getenv("HOME"), app.Getenv("USERPROFILE")); !filepath.IsAbs(dir) && home != "" {
		dir = filepath.Join(home, ".config")
	}
	if !filepath.IsAbs(dir) {
		return ""
	}
	return filepath.Join(dir, "cluster", "login")
}

// SavedLogin returns the user's saved login. It returns nil if there is none, or if this command
// selects an agent explicitly.
func (c *Context) SavedLogin() (*link.Login, error) {
	file := c.App.LoginFile()
	if file == "" || c.localAgent || c.Bool("self") || c.Setting("address", "ADDR", "") != "" {
		return nil, nil
	}
	text, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read saved login: %w", err)
	}
	login, err := link.ParseLoginFile(string(text))
	if err != nil {
		return nil, fmt.Errorf("%w; run `cluster logout` to remove the saved login (%s)", err, file)
	}
	login, err = c.WithClientCert(login)
	return &login, err
}

// WithClientCert adds to the login the client certificate from the flags or the environment, if
// any.
func (c *Context) WithClientCert(login link.Login) (_ link.Login, err error) {
	certificate, key := c.Setting("client-cert", "CLIENT_CERT", ""), c.Setting("client-key", "CLIENT_KEY", "")
	if certificate == "" {
		return login, nil
	}
	if login.CertFile, err = filepath.Abs(certificate); err == nil { // the login is used from any directory
		login.KeyFile, err = filepath.Abs(cmp.Or(key, certificate))
	}
	return login, err
}

// SaveLogin saves the login for all later commands.
func (app *App) SaveLogin(login link.Login) error {
	file := app.LoginFile()
	if file == "" {
		return errors.New("no home directory: set HOME or XDG_CONFIG_HOME")
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return err
	}
	return atomicfile.WriteConcurrent(file, []byte(login.FileContent()), atomicfile.SyncFile)
}
