// This file parses templates with env = true.

package render

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"

	"github.com/hashicorp/go-envparse"
)

const (
	// maxEnvVariable is the longest NAME=VALUE with which Linux starts a process, in bytes.
	maxEnvVariable = 128<<10 - 1
	// envChunk is how much of a line envparse gets at once. It cannot read lines over 64 KB.
	envChunk = 32 << 10
)

// parseEnvTemplate parses the output of a template with env = true, in Nomad's syntax.
func parseEnvTemplate(text []byte) (map[string]string, error) {
	variables := map[string]string{}
	number := 0
	for line := range bytes.Lines(bytes.TrimPrefix(text, []byte("\ufeff"))) {
		number++
		name, value, err := parseEnvLine(bytes.TrimSpace(line))
		if err != nil {
			return nil, fmt.Errorf("error on line %d: %w", number, err)
		}
		if name != "" {
			variables[name] = value
		}
	}
	return variables, nil
}

// parseEnvLine returns an empty name for a blank line or a comment.
func parseEnvLine(line []byte) (name, value string, err error) {
	if len(line) == 0 || line[0] == '#' {
		return "", "", nil
	}
	for _, chunk := range splitEnvLine(line) {
		parsed, err := envparse.Parse(bytes.NewReader(chunk))
		if parseErr, ok := errors.AsType[*envparse.ParseError](err); ok {
			err = parseErr.Err
		}
		if err != nil {
			return "", "", err
		}
		for key, part := range parsed { // exactly one
			name, value = key, value+part
		}
		if len(name)+len("=")+len(value) > maxEnvVariable {
			return "", "", fmt.Errorf("%.64s exceeds the limit of 128 KB for an environment variable: write it to a file instead", name)
		}
	}
	return name, value, nil
}

// envEscape matches an escape sequence in double quotes, a surrogate pair counting as one.
var envEscape = regexp.MustCompile(`^(?s)\\(?:u[dD][89abAB]..\\u....|u....|.?)`)

// splitEnvLine splits a long assignment into short ones of the same name, whose values add up to
// its value. It removes a comment, before which envparse would drop the last byte of a multibyte
// character.
func splitEnvLine(line []byte) [][]byte {
	start := bytes.IndexByte(line, '=') + 1
	if start == 0 {
		return [][]byte{line}
	}
	var chunks [][]byte
	name, quote, opening := line[:start], "", ""
	for i := start; i < len(line); i++ {
		c := line[i]
		if quote == "" && c == '#' {
			line = line[:i]
			break
		}
		if i-start >= envChunk && (quote != "" || c != ' ') {
			boundary := quote
			if quote == "" {
				boundary = "''" // keeps spaces at the ends of a chunk
			}
			chunks = append(chunks, fmt.Appendf(nil, "%s%s%s%s", name, opening, line[start:i], boundary))
			start, opening = i, boundary
		}
		switch {
		case quote == `"` && c == '\\':
			i += len(envEscape.Find(line[i:])) - 1
		case quote == "" && (c == '"' || c == '\''):
			quote = string(c)
		case quote == string(c):
			quote = ""
		}
	}
	return append(chunks, fmt.Appendf(nil, "%s%s%s", name, opening, line[start:]))
}
