// Package nginxvar checks and expands the nginx variables, such as $host, in the settings of external
// authentication. It is pure.
package nginxvar

import (
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/cluster/cluster/internal/text/lazy"
)

var variable = lazy.Regexp(`\$(\w+|\{\w+\})`)

// Request has the values of the variables.
type Request struct {
	Scheme, Method, ClientIP string
	Host, HostHeader         string // only the second can have a port
	URI                      string // the path and query, as the client sent them
	Header                   func(name string) string
}

func (r Request) value(name string) (_ string, known bool) {
	_, query, _ := strings.Cut(r.URI, "?")
	switch name {
	case "scheme", "pass_access_scheme":
		return r.Scheme, true
	case "host":
		return r.Host, true
	case "http_host", "best_http_host":
		return r.HostHeader, true
	case "request_method":
		return r.Method, true
	case "request_uri":
		return r.URI, true
	case "escaped_request_uri":
		return strings.ReplaceAll(url.QueryEscape(r.URI), "+", "%20"), true
	case "args", "query_string":
		return query, true
	case "is_args":
		return "?"[:min(1, len(query))], true
	case "remote_addr":
		return r.ClientIP, true
	}
	header, known := strings.CutPrefix(name, "http_")
	if !known || r.Header == nil {
		return "", known
	}
	return r.Header(strings.ReplaceAll(header, "_", "-")), true
}

func nameOf(reference string) string { return strings.ToLower(strings.Trim(reference, "${}")) }

// Expand replaces the variables in text. It does not expand their values again.
func (r Request) Expand(text string) string {
	return variable().ReplaceAllStringFunc(text, func(reference string) string {
		value, _ := r.value(nameOf(reference))
		return value
	})
}

// Check returns an error if text has a variable that Expand does not know.
func Check(text string) error {
	for _, reference := range variable().FindAllString(text, -1) {
		if _, known := (Request{}).value(nameOf(reference)); !known {
			return fmt.Errorf("the variable %.40s is not supported", reference)
		}
	}
	return nil
}

// URL is the address of a server. A client cannot choose the server, because only Target has variables.
type URL struct {
	Scheme string // "" stands for that of the request
	Host   string // can have a port; "" stands for that of the request
	Target string // the path and query; can be empty
}

var urlShape = lazy.Regexp(`^([^:]*)://([^/?]*?)((?:[/?]|\$request_uri|\$\{request_uri\}).*)?$`)

var hostShape = lazy.Regexp(`^([\w.-]+|\[[0-9a-fA-F:.]+\])(:\d{1,5})?$`)

// ParseURL parses an HTTP or HTTPS URL with variables. Its errors do not quote the URL, which can be secret.
func ParseURL(text string) (URL, error) {
	isVariable := func(part string, names ...string) bool {
		return strings.HasPrefix(part, "$") && slices.Contains(names, nameOf(part))
	}
	match := urlShape().FindStringSubmatch(text)
	if match == nil {
		return URL{}, errors.New("the URL does not have the form http://HOST/PATH")
	}
	u := URL{strings.ToLower(match[1]), match[2], match[3]}
	if isVariable(u.Scheme, "scheme", "pass_access_scheme") {
		u.Scheme = ""
	} else if u.Scheme != "http" && u.Scheme != "https" {
		return URL{}, errors.New("the URL's scheme is not http, https or $scheme")
	}
	if isVariable(u.Host, "host", "http_host", "best_http_host") {
		u.Host = ""
	} else if !hostShape().MatchString(u.Host) {
		return URL{}, errors.New("the URL's host is not a host name, an address or $host")
	}
	return u, Check(u.Target)
}
