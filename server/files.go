package server

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/tidemark-project/tidemark/internal/input/yamlfile"
	"github.com/tidemark-project/tidemark/recommender"
	"github.com/tidemark-project/tidemark/recommender/policy"
	"github.com/tidemark-project/tidemark/recommender/reason"
	"github.com/tidemark-project/tidemark/server/internal/queue"
)

// This file reloads the server's files while it runs: the policy file, the tokens and the certificate. The same loop, followFiles, updates
// two safety stops every second:
//
//   - A hold stops all changes of size, including raises. The policy file can set one, and so can the mere existence of the hold file
//     (--hold-file). s.written has the policies as the file gives them, and s.held is a copy with a hold. s.policies, which evaluations
//     use, points to s.held while the hold file exists, and otherwise to s.written.
//   - A block stops only scale-downs. It applies while one of the files has an error, and when the leader has been without its Lease for
//     longer than leaseGrace. updateBlock adds the causes that are found elsewhere, such as a ClickHouse replica that lags.

const (
	// filesInterval is how soon a changed file is read.
	filesInterval = time.Second
	// leaseGrace is how long a leader that cannot renew its Lease leaves its published scale-downs in force. That is safe for a short time,
	// because the next leader also counts them against the brake, the hourly limit on scale-downs.
	leaseGrace = time.Minute
)

// followFiles reloads the policy file, the hold file, the tokens and the certificate until the context ends. While one has an error,
// its last good version stays in force and nothing is scaled down.
func (s *Server) followFiles(ctx context.Context) {
	var reloader policyReloader
	wait.UntilWithContext(ctx, func(context.Context) {
		before := s.policies.Load()
		policyErr := reloader.reload(s)
		s.SetProblem("policy", policyErr)
		s.followHoldFile()
		why := s.checkLease()
		if readable := s.reloadSecurity(); !readable || policyErr != nil {
			why = recommender.Reason{Code: reason.ConfigInvalid, Message: "scale-down blocked: the server cannot read one of its files; see tidemark status"}
		}
		if isHeld := s.policies.Load().Hold; isHeld != before.Hold {
			s.log.Warn("the hold of all changes has begun or ended", "hold", isHeld)
		}
		// updateBlock blocks scale-downs for the reason why, or lifts the block if no reason is left. When the block or the policies have
		// changed, withdraw the published changes that are now forbidden, and evaluate every service again.
		if changed := s.updateBlock(why); changed || s.policies.Load() != before {
			s.worker.EnforceHolds()
			s.worker.Enqueue(queue.Periodic, s.state.Names()...)
		}
	}, filesInterval)
}

// reloadSecurity reads the tokens and the certificate again, shows their problems in the status, and reports whether both could be read.
func (s *Server) reloadSecurity() bool {
	var tokensErr error
	if s.callers != nil {
		tokensErr = s.callers.Reload()
	}
	s.SetProblem("tokens", tokensErr)
	areValid, certificateErr := s.tls.check()
	s.SetProblem("certificate", certificateErr)
	return tokensErr == nil && areValid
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
		policies, err := policy.Load("", s.config.DefaultMode)
		s.setPolicies(policies)
		return err
	}
	content, err := yamlfile.ReadFile(s.config.Policy)
	if err != nil {
		return fmt.Errorf("--policy: %w", err)
	}
	policies, err := policy.Parse(s.config.Policy, content, s.config.DefaultMode)
	if err != nil {
		return err
	}
	s.setPolicies(policies)
	s.policyFile.Store(&content)
	return nil
}

// setPolicies puts the policies of a file into force. It also prepares a copy with a hold, so that followHoldFile only has to choose
// between the two.
func (s *Server) setPolicies(written *policy.Set) {
	s.written = written
	s.held = written.WithHold(fmt.Sprintf("the server's hold file %s exists, as with the chart's value `hold`", s.config.HoldFile))
	s.followHoldFile()
}

// followHoldFile puts all changes on hold while the file of --hold-file exists. If it is unknown whether the file exists, the hold applies.
func (s *Server) followHoldFile() {
	if _, err := os.Stat(s.config.HoldFile); errors.Is(err, fs.ErrNotExist) { // as for an empty path
		s.policies.Store(s.written)
	} else {
		s.policies.Store(s.held)
	}
}

// policyReloader remembers the previous read of the policy file.
type policyReloader struct {
	content  []byte
	policies *policy.Set // parsed from content
	parseErr error       // from parsing content
	problem  error       // what the status shows; a parse error only once its content was read twice
}

// reload puts a changed policy file into force, and returns the problem that the status should show. It is called every second.
//
// A file that is still being written often parses too, and would apply half of the policies. So the first read of new content only parses
// it. If the second read finds the same content, its policies take effect, or its parse error is shown. The exception is a valid file that
// sets a hold, which takes effect at the first read.
func (r *policyReloader) reload(s *Server) error {
	if s.config.Policy == "" {
		return nil
	}
	content, err := yamlfile.ReadFile(s.config.Policy)
	if err != nil {
		*r = policyReloader{problem: fmt.Errorf("--policy: %w", err)}
		return r.problem
	}
	if bytes.Equal(content, *s.policyFile.Load()) { // This content is in force already.
		*r = policyReloader{}
		return nil
	}
	if r.content == nil || !bytes.Equal(content, r.content) { // the first read of this content
		r.content = content
		r.policies, r.parseErr = policy.Parse(s.config.Policy, content, s.config.DefaultMode)
		if r.parseErr != nil || !r.policies.Hold {
			return r.problem // Wait for the second read.
		}
	}
	r.problem = r.parseErr
	if r.problem == nil {
		s.setPolicies(r.policies)
		s.policyFile.Store(&content)
		s.log.Info("the policy file has changed; every service is evaluated again")
	}
	return r.problem
}
