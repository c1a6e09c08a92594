package server

import (
	"bytes"
	"context"
	"fmt"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/tidemark-project/tidemark/internal/input/yamlfile"
	"github.com/tidemark-project/tidemark/internal/policy"
	"github.com/tidemark-project/tidemark/internal/reason"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/server/internal/queue"
)

const (
	// filesInterval is how soon a changed file is read.
	filesInterval = time.Second
	// leaseGrace is how long a leader without its lease leaves published scale-downs in force. The next leader counts them too.
	leaseGrace = time.Minute
)

// followFiles reloads the policy file, the tokens and the certificate until the context ends. While one has an error, its last
// good version stays in force and nothing is scaled down.
func (s *Server) followFiles(ctx context.Context) {
	var reloader policyReloader
	wait.UntilWithContext(ctx, func(context.Context) {
		before := s.policies.Load()
		policyErr := reloader.reload(s)
		s.SetProblem("policy", policyErr)
		why := s.checkLease()
		if readable := s.reloadSecurity(); !readable || policyErr != nil {
			why = recommender.Reason{Code: reason.ConfigInvalid, Message: "scale-down blocked: the server cannot read one of its files; see tidemark status"}
		}
		if changed := s.updateBlock(why); changed || s.policies.Load() != before {
			s.worker.EnforceHolds()
			s.enqueue(queue.Periodic, s.state.Names()...)
		}
	}, filesInterval)
}

// reloadSecurity reports whether the tokens and the certificate can be read.
func (s *Server) reloadSecurity() bool {
	var tokensErr error
	if s.callers != nil {
		tokensErr = s.callers.Reload()
	}
	s.SetProblem("tokens", tokensErr)
	certificateErr := s.config.checkCertificate()
	s.SetProblem("certificate", certificateErr)
	if certificateErr != nil { // perhaps it only expires soon
		_, _, certificateErr = s.config.transportCredentials()
	}
	return tokensErr == nil && certificateErr == nil
}

// checkLease returns a reason to block scale-downs if there may have been a second leader for some time.
func (s *Server) checkLease() (why recommender.Reason) {
	var problem error
	if s.ready.Load() && !s.leaseHeld() {
		problem = fmt.Errorf("the Lease %s cannot be renewed, so no scale-down or scheduled run starts: check the Kubernetes API", s.config.Lease)
		if time.Since(s.elector.HeldUntil()) > leaseGrace {
			why = recommender.Reason{Code: reason.LeaseLost, Message: "scale-down blocked: the server cannot renew its Lease"}
		}
	}
	s.SetProblem("lease", problem)
	return why
}

// loadPolicies reads the policy file for the first time.
func (s *Server) loadPolicies() error {
	if s.config.Policy == "" {
		s.policies.Store(policy.Default())
		return nil
	}
	content, err := yamlfile.ReadFile(s.config.Policy)
	if err != nil {
		return fmt.Errorf("--policy: %w", err)
	}
	policies, err := policy.Parse(s.config.Policy, content)
	s.policies.Store(policies)
	s.policyFile.Store(&content)
	return err
}

// policyReloader remembers the previous read of the policy file.
type policyReloader struct {
	content  []byte
	policies *policy.Set
	parseErr error
	problem  error // of the last content that was read twice
}

// reload puts a changed file into force when it has been read twice, because the first half of a file that is being written is
// often valid too. A hold does not wait for that.
func (r *policyReloader) reload(s *Server) error {
	if s.config.Policy == "" {
		return nil
	}
	content, err := yamlfile.ReadFile(s.config.Policy)
	if err != nil {
		*r = policyReloader{problem: fmt.Errorf("--policy: %w", err)}
		return r.problem
	}
	if bytes.Equal(content, *s.policyFile.Load()) {
		*r = policyReloader{}
		return nil
	}
	if r.content == nil || !bytes.Equal(content, r.content) {
		r.content = content
		r.policies, r.parseErr = policy.Parse(s.config.Policy, content)
		if r.parseErr != nil || !r.policies.Hold {
			return r.problem
		}
	}
	r.problem = r.parseErr
	if r.problem == nil {
		s.policies.Store(r.policies)
		s.policyFile.Store(&content)
		s.log.Info("the policy file has changed; every service is evaluated again", "hold", r.policies.Hold)
	}
	return r.problem
}
