// This file translates the backup hooks in a service's x-cluster extension into task actions.

package compose

import (
	"errors"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/cluster/cluster/internal/policy/backupaction"
)

func (t *taskBuilder) backupActions() {
	if t.oneOff != nil || t.isScheduled() { // it does not run the service that a hook talks to, so each backup would fail
		return
	}
	commands := t.serviceExtension(t.service).actions
	for _, name := range backupaction.All {
		switch {
		case commands[name] == nil:
		case !t.mountsVolume:
			t.warn(t.key(extensionKey, name),
				"has no effect, because the service has no volume that can be backed up: keep its data in a named volume")
		default:
			words := t.arguments(name, commands[name])
			t.task.Block("action", name).Put("command", words[0]).Set("args", words[1:])
		}
	}
}

// parseCommand returns the words of a command, which is a string or a list, like a service's.
// Its errors do not quote the command, which can contain secrets.
func parseCommand(value any) (words []string, err error) {
	switch value := value.(type) {
	case string:
		words, err = splitCommand(value)
	case []any:
		words, _ = scalars(value) // arguments may be empty
	}
	if err == nil && (len(words) == 0 || words[0] == "") {
		return nil, errors.New("expected a command, as a string or a list of strings")
	}
	return words, err
}

// splitCommand splits a string into words as Compose does. Compose drops everything from the first shell
// operator on, which is an error here: `dump >file` would succeed without writing the file.
func splitCommand(text string) ([]string, error) {
	var words, extended types.ShellCommand
	if words.DecodeMapstructure(text) != nil {
		return nil, errors.New("cannot split the command into words: check its quotes and parentheses, or use a list")
	}
	if extended.DecodeMapstructure(text+" end") != nil || len(extended) == len(words) {
		return nil, errors.New("the command runs without a shell, so ; & | < and > do not work: use [sh, -c, 'COMMAND']")
	}
	return words, nil
}
