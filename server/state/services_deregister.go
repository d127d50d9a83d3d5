// This file implements the manual removal of a service registration.

package state

import (
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state/internal/codec"
)

// DeregisterService removes one service registration of a running allocation, until the allocation
// gets another version of its job. It fails with CodeNotFound if there is no such registration.
type DeregisterService struct {
	At         int64
	RequestID  string
	Alloc      cluster.ID
	JobVersion uint64 // the version that Service refers to
	Service    uint8  // the index in the group's AllServices
}

func (s *DeregisterService) kind() Kind      { return KindDeregisterService }
func (s *DeregisterService) at() int64       { return s.At }
func (s *DeregisterService) request() string { return s.RequestID }

func (s *DeregisterService) apply(w *writer) (Result, error) {
	old, bit := w.alloc(s.Alloc), uint64(1)<<s.Service
	if old == nil || old.Job.Version != s.JobVersion || old.Registered()&bit == 0 {
		return Result{}, cluster.Errorf(cluster.CodeNotFound, "service registration not found")
	}
	w.replaceAllocAndNotify(old, old.WithDetails(func(r *cluster.AllocationExtra) { r.Deregistered |= bit }))
	return Result{}, nil
}

func (s *DeregisterService) encode(e *codec.Encoder) {
	e.Bytes(s.RequestID)
	e.RawID(s.Alloc)
	e.Uint(s.JobVersion)
	e.Byte(s.Service)
}

func (s *DeregisterService) decode(d *codec.Decoder) {
	*s = DeregisterService{At: d.Base, RequestID: string(d.Bytes()), Alloc: d.RawID(), JobVersion: d.Uint(), Service: d.Byte()}
}
