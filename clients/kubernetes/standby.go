package kubernetes

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"slices"
	"time"

	utilwait "k8s.io/apimachinery/pkg/util/wait"

	"github.com/tidemark-project/tidemark/clients/agent"
)

// The agent may run with several replicas, of which the one that holds a Lease acts, and the others are standbys. This file says when a
// replica is ready, and how a standby serves the admission webhook.
//
// The API server calls the webhook of any replica, but the acting one has to see every call. From the calls it learns that the webhook is
// reachable, which size a new pod was given, and that a pod was refused. It may also know sizes that are stored only in its memory. So a
// standby forwards each call, and gives its own answer only if the acting replica gives none in time.

const (
	// forwardedParameter marks a call that is not forwarded again. For a moment, each of two replicas may take the other for the acting one.
	forwardedParameter = "forwarded"
	// forwardDialTimeout is how much each new pod is delayed when the node of the acting replica is lost, until its Lease has expired.
	forwardDialTimeout = 500 * time.Millisecond
	// forwardConnections is how many connections a standby keeps, so that a burst takes no TLS handshake for each pod.
	forwardConnections = 64
	// maxWarmUp is how long readiness waits for recommendations and caches. The webhook needs those to give a pod extra CPU for its start.
	// It can give new pods their size without them, and that matters more.
	maxWarmUp = 30 * time.Second
)

// IsActing implements agent.Replica.
func (k *Controller) IsActing() bool { return k.election.isActing() }

// Synced implements agent.Replica. It is called once the recommendations have arrived from Tidemark's server. Without a leader election the
// agent is ready then. With one, becomeReady decides.
func (k *Controller) Synced() {
	k.hasSynced.Store(true)
	if k.election == nil {
		k.options.Monitor.SetReady()
	}
}

// becomeReady marks a replica as ready once it can answer the webhook's calls by itself. As soon as it is ready, a drain or a rollout may
// remove the other replica.
func (k *Controller) becomeReady(ctx context.Context) error {
	err := utilwait.PollUntilContextCancel(ctx, 100*time.Millisecond, true, func(context.Context) (bool, error) { return k.canAnswer(), nil })
	if err == nil {
		k.options.Monitor.SetReady()
	}
	return err
}

// canAnswer reports whether this replica can answer the webhook's calls by itself.
func (k *Controller) canAnswer() bool {
	started, pause := k.status()
	switch {
	// These are always required: the webhook is registered, the holder of the Lease is known, and so are the namespaces that match the
	// agent's selector.
	case !k.admission.isRegistered(), !k.election.isInformed(), !k.selection.isListed():
		return false
	case time.Since(started) > maxWarmUp:
		return true
	// Wait for the recommendations, unless Tidemark's server is unreachable. It may have been on the drained node too.
	case !k.hasSynced.Load() && pause != agent.PausedByReconnect:
		return false
	// The agent watches the pods of the whole cluster, and that watch has not synced yet.
	case k.sharer.neighbours.allPods.Load() != nil && !k.sharer.neighbours.seesAll():
		return false
	default:
		return !slices.ContainsFunc(k.followedNamespaces(), func(n *namespace) bool { return n.caches.Load() == nil })
	}
}

func (k *Controller) followedNamespaces() []*namespace {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.Collect(maps.Values(k.namespaces))
}

// enqueueAll has every workload reconciled. A replica calls it when it begins to act, because it has dropped all events as a standby.
func (k *Controller) enqueueAll() {
	for _, n := range k.followedNamespaces() {
		if c := n.caches.Load(); c != nil {
			c.enqueueAll(n.name)
		}
	}
}

// askActingReplica forwards a call, and returns the acting replica's answer. It returns nil if this replica has to answer, and leaves half
// of the API server's timeout for that.
func (a *admission) askActingReplica(r *http.Request, review []byte, timeout time.Duration) []byte {
	address := a.election.otherHolder()
	if address == "" || r.URL.Query().Has(forwardedParameter) {
		return nil
	}
	answer, err := a.forward(r.Context(), address, review, timeout)
	if err != nil {
		a.actuator.Logger.WarnContext(r.Context(), "answering for the acting replica, which has not", "replica", address, "error", err)
		return nil
	}
	return answer
}

// forward sends an AdmissionReview to the replica at an address, and waits for its answer for half of the API server's timeout.
func (a *admission) forward(ctx context.Context, address string, review []byte, timeout time.Duration) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout/2)
	defer cancel()
	query := url.Values{"timeout": {timeout.String()}, forwardedParameter: {"true"}}
	target := url.URL{Scheme: "https", Host: address, RawQuery: query.Encode()}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, target.String(), bytes.NewReader(review))
	if err != nil {
		return nil, err
	}
	response, err := a.replicaTransport.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("it answers %s", response.Status)
	}
	return io.ReadAll(io.LimitReader(response.Body, maxReviewBytes))
}

// dialReplica connects only to a server with this replica's own certificate, as the address in the Lease may be another pod's by now.
func (a *admission) dialReplica(ctx context.Context, network, address string) (net.Conn, error) {
	own, err := a.getCertificate(nil)
	if err != nil {
		return nil, err
	}
	// All replicas serve the same certificate. It does not name their pods' addresses, so the handshake asks for a name that it does have.
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AddCert(own.Leaf)
	switch {
	case len(own.Leaf.DNSNames) > 0:
		config.ServerName = own.Leaf.DNSNames[0]
	case len(own.Leaf.IPAddresses) > 0:
		config.ServerName = own.Leaf.IPAddresses[0].String()
	default:
		return nil, errors.New("the webhook's certificate names no host")
	}
	dial := (&net.Dialer{Timeout: forwardDialTimeout}).DialContext
	if a.options.Lease.Dial != nil {
		dial = a.options.Lease.Dial
	}
	connection, err := dial(ctx, network, address)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, admissionTimeout)
	defer cancel()
	secured := tls.Client(connection, config)
	if err := secured.HandshakeContext(ctx); err != nil {
		_ = connection.Close()
		return nil, err
	}
	return secured, nil
}
