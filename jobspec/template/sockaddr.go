package template

import (
	"strings"

	address "github.com/hashicorp/go-sockaddr/template"
)

// sockaddr evaluates a go-sockaddr expression on the node's addresses, as in sockaddr
// "GetPrivateIP".
func sockaddr(words ...string) (string, error) {
	text, err := address.Parse("{{ " + strings.Join(words, " ") + " }}")
	if err != nil {
		return "", safeErrorf("sockaddr: expected a go-sockaddr expression, such as GetPrivateIP")
	}
	return text, nil
}
