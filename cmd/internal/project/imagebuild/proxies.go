// This file passes the proxies in Docker's config.json to a build, as `docker build` does.

package imagebuild

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
)

// loadProxies adds the default proxies of a config.json, whose path may be "", as build arguments.
// An existing argument takes precedence, in upper or lower case, even if it is empty.
func (s *Spec) loadProxies(file string) error {
	if file == "" {
		return nil
	}
	text, err := os.ReadFile(file)
	if err != nil || len(text) == 0 {
		return err
	}
	var config struct {
		Proxies map[string]struct{ HTTPProxy, HTTPSProxy, FTPProxy, NoProxy, AllProxy string }
	}
	if json.Unmarshal(text, &config) != nil { // the error could quote a password
		return fmt.Errorf("%s is not a valid Docker configuration", file)
	}
	p := config.Proxies["default"]
	for upper, value := range map[string]string{"HTTP_PROXY": p.HTTPProxy, "HTTPS_PROXY": p.HTTPSProxy, "FTP_PROXY": p.FTPProxy, "NO_PROXY": p.NoProxy, "ALL_PROXY": p.AllProxy} {
		lower := strings.ToLower(upper)
		_, hasUpper := s.BuildArgs[upper]
		if _, hasLower := s.BuildArgs[lower]; value != "" && !hasUpper && !hasLower {
			set(&s.BuildArgs, upper, value)
			set(&s.BuildArgs, lower, value)
		}
	}
	return nil
}
