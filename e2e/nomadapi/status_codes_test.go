package nomadapi

import (
	"errors"
	"strings"
	"testing"

	"github.com/hashicorp/nomad/api"
)

// wantStatus fails the test unless err is a response with the status and the text.
func wantStatus(t *testing.T, err error, status int, text string) {
	t.Helper()
	if response, ok := errors.AsType[api.UnexpectedResponseError](err); !ok || response.StatusCode() != status || !strings.Contains(response.Body(), text) {
		t.Errorf("got %v, want status %d with %q", err, status, text)
	}
}

func TestUnknownNamespaceIsEmpty(t *testing.T) {
	client := connect(t)
	client.SetNamespace("gone")
	if jobs, _, err := client.Jobs().List(nil); err != nil || len(jobs) != 0 {
		t.Errorf("list jobs: %v, %v; want none", jobs, err)
	}
	_, _, err := client.Jobs().Info("x", nil)
	wantStatus(t, err, 404, "job not found")
	if _, _, err := client.Variables().Read("x", nil); !errors.Is(err, api.ErrVariablePathNotFound) {
		t.Errorf("read a variable: %v, want not found", err)
	}
	if _, _, err := client.Jobs().Deregister("x", true, nil); err != nil {
		t.Errorf("purge a job: %v", err)
	}
	_, _, err = client.Jobs().Register(quietJob(t, "batch"), nil)
	wantStatus(t, err, 404, "nonexistent namespace")
}

func TestRefusalsHaveStatus400(t *testing.T) {
	client := connect(t)
	_, _, err := client.Operator().SchedulerSetConfiguration(&api.SchedulerConfiguration{RejectJobRegistration: true}, nil)
	wantStatus(t, err, 400, "would not be enforced")
	_, _, err = client.Jobs().EnforceRegister(quietJob(t, "batch"), 7, nil)
	wantStatus(t, err, 400, api.RegisterEnforceIndexErrPrefix)
	_, err = client.Namespaces().Register(&api.Namespace{Name: "*"}, nil)
	wantStatus(t, err, 400, `invalid name "*".`)
	wantStatus(t, client.Operator().RaftRemovePeerByID("nope", nil), 400, `id "nope" was not found in the Raft configuration`)
	_, err = client.EventStream().Stream(t.Context(), map[api.Topic][]string{api.TopicEvaluation: {"::*"}}, 0, nil)
	wantStatus(t, err, 400, "Invalid key value pair")
	_, _, err = client.NodePools().Info("none", nil)
	wantStatus(t, err, 404, "node pool not found")
}

func TestCLIReportsUnknownNamespaceAndRefusals(t *testing.T) {
	wantText(t, nomad(t, "job", "status", "-namespace", "gone"), "No running jobs")
	wantText(t, nomadFails(t, "var", "get", "-namespace", "gone", "x"), "Variable not found")
	wantText(t, nomadFails(t, "operator", "scheduler", "set-config", "-reject-job-registration=true"), "400", "would not be enforced")
	file := writeJobFile(t, quietJob(t, "batch"))
	wantText(t, nomadFails(t, "job", "run", "-json", "-check-index", "7", file), "Job not updated")
}
