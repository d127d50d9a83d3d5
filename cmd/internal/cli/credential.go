// This file reads credentials from arguments, files and prompts.

package cli

import (
	"errors"
	"fmt"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// ReadCredential returns spec itself, the content of @FILE, or for - that of standard input.
func ReadCredential(c *Context, what, spec string) (text string, err error) {
	file, isFile := strings.CutPrefix(spec, "@")
	switch {
	case spec == "-" && c.StdinIsTerminal():
		text, err = c.PromptSecret("Enter the " + what + " (input is hidden): ")
	case spec == "-", isFile:
		var raw []byte
		if raw, _, err = ReadFile(c, file); err == nil {
			raw, err = cluster.DecodeText(raw)
		}
		text = string(raw)
	default:
		text = spec
	}
	if text = strings.TrimSpace(text); err == nil && text == "" {
		err = errors.New("it is empty")
	}
	if err != nil {
		return "", fmt.Errorf("read the %s: %w", what, err)
	}
	return text, nil
}
