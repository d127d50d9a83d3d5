package kube

import (
	"encoding/base64"
	"strings"
	"testing"

	"github.com/cluster/cluster/internal/project/kube/manifest"
)

func TestEncryptedManifestsAreRefused(t *testing.T) {
	const value = "ENC[AES256_GCM,data:eA==,iv:eA==,tag:eA==,type:str]"
	const header = "apiVersion: v1\nmetadata: {name: a}\n"
	for text, want := range map[string]string{
		header + "kind: Secret\nstringData:\n  password: " + value:                                      "a.yaml:5",
		header + "kind: Secret\ndata:\n  password: " + base64.StdEncoding.EncodeToString([]byte(value)): "a.yaml:5",
		"apiVersion: " + value + "\nkind: " + value:                                                     "a.yaml:1",
		header + "kind: ConfigMap\ndata:\n  file: |\n    sops:\n      mac: " + value:                    "",
	} {
		var reader manifest.Reader
		if err := reader.Add("a.yaml", []byte(text)); err != nil {
			t.Fatal(err)
		}
		_, problems := Load(reader.Documents, "default", false)
		if want == "" && len(problems) > 0 ||
			want != "" && (len(problems) != 1 || problems[0].Position != want || problems[0].Severity != Invalid || !strings.Contains(problems[0].Text, "SOPS")) {
			t.Errorf("%q has the problems %v, want them at %q", text, problems, want)
		}
	}
}
