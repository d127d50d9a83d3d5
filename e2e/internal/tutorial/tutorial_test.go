package tutorial

import "testing"

func TestBlocksThatCannotRunAreRefused(t *testing.T) {
	for _, page := range []string{
		"```sh\nls\n```\n",
		"```sh\n# on fourth\nls\n```\n",
		"```sh\n# on first\nls\n",
		"```sh\n# on first, until you see the output below\nls\n```\n",
		"```hcl\n# on first\n```\n",
		"```json\n# a.json on first\n```\n",
		"```text\noutput\n```\n",
		"- item\n  ```sh\n  ls\n  ```\n",
		"    ls\n",
	} {
		if _, err := parse(page); err == nil {
			t.Errorf("%q was accepted", page)
		}
	}
}
