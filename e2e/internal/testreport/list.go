package testreport

import (
	"fmt"
	"os"
	"strings"
)

// ReadList reads a file with lines of the form "PACKAGE TEST". A word that starts with "#" begins a
// comment.
func ReadList(path string) ([]string, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	var tests []string
	for i, line := range strings.Split(string(text), "\n") {
		line, _, _ = strings.Cut(" "+line, " #")
		switch words := strings.Fields(line); len(words) {
		case 0:
		case 2:
			tests = append(tests, testID{words[0], words[1]}.String())
		default:
			return nil, fmt.Errorf("%s:%d: expected a package and a test name", path, i+1)
		}
	}
	return tests, nil
}
