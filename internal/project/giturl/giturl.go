// Package giturl parses the URL of a project's repository. Servers and nodes both use it, so that every
// URL that is stored can be fetched.
package giturl

import (
	"errors"
	"net/url"
	"path"

	"github.com/cluster/cluster/internal/text/lazy"
)

// scpAddress matches [USER@]HOST:PATH.
var scpAddress = lazy.Regexp(`^(?:(\w[\w.-]*)@)?(\w[\w.-]*):(/?[^\s:/]\S*)$`)

// Parse parses a URL as git does. The scheme of the result is https, http or ssh. The error omits the
// text, which may have a password.
func Parse(text string) (*url.URL, error) {
	// An absolute path needs a user, or else a URL with a missing slash would name the host "https".
	if found := scpAddress().FindStringSubmatch(text); found != nil && (found[1] != "" || !path.IsAbs(found[3])) {
		u := &url.URL{Scheme: "ssh", Host: found[2], Path: found[3]}
		if found[1] != "" {
			u.User = url.User(found[1])
		}
		if !path.IsAbs(u.Path) {
			u.Path = "/~/" + u.Path
		}
		return u, nil
	}
	u, err := url.Parse(text)
	if err != nil || u.Hostname() == "" || u.Scheme != "https" && u.Scheme != "http" && u.Scheme != "ssh" {
		return nil, errors.New("the repository's URL is invalid: a Git URL must look like https://HOST/PATH, ssh://USER@HOST/PATH or USER@HOST:PATH")
	}
	return u, nil
}
