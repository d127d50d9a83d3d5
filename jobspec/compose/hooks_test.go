package compose

import "testing"

func TestHooksKeepSecretsOutOfTheJob(t *testing.T) {
	in := newInput(t, `services: {s: {image: i, pre_stop: [{command: flush}],
  post_start: [{command: [login, $SECRET], user: root, working_dir: /srv, environment: {TOKEN: $SECRET}, privileged: true}]}}`)
	in.Literals["login"], in.Literals["flush"] = true, true
	expect(t, describe(t, Translate(in)), `pre_stop { command = "flush" }`, `secret "compose"`, "!"+secret, "warning services.s.post_start.privileged",
		`post_start { command = "login" args = ["${secret.compose.post_start0.arg1}"] user = "root" work_dir = "/srv" env = {`)
}
