package kubernetes

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/klauspost/compress/gzhttp"
	"golang.org/x/time/rate"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/client-go/rest"

	"github.com/tidemark-project/tidemark/internal/input/httpguard"
	"github.com/tidemark-project/tidemark/internal/input/secretfile"
)

// This file decides when to scrape cAdvisor on each kubelet. It turns the results into usage and into signals, which are events that the
// server evaluates at once, such as a shortage of CPU or memory.
//
// scrapeKubelets is the loop, dueKubeletsLocked chooses the nodes, and takeScrape handles each result. When a node is due (nextScrape)
// depends on the first of these cases that applies:
//   - It is scraped at once after an OOM kill during a resize (kubelet.urgent). Only the pod's cgroup can tell whether the old or the new
//     limit was in force.
//   - It gets fast scrapes, about every five seconds, until kubelet.fastScrapesUntil. scrapeFastForPod sets that time for a pod that is
//     near its memory limit or is being resized. scrapeFastForCPU sets it for a container that may be short of CPU, or has just got more.
//     Only scrapeFastForCPU is rationed, by a token bucket.
//   - Otherwise it is scraped once per ScrapeInterval, at its own offset into that interval (kubelet.phase).

const (
	// maxScrapes is how many scrapes may run at one time. Failing kubelets get half of them at most, so that their timeouts delay no
	// others. Scrapes that an OOM kill waits for may exceed the number, up to twice as many.
	maxScrapes     = 16
	maxScrapeBytes = 64 << 20
	scrapeTimeout  = 40 * time.Second
	// fastScrapeInterval is how often a node is scraped while one of its pods has to be watched closely.
	fastScrapeInterval = 5 * time.Second
	// kubeletReportInterval is how often the warnings about kubelets are renewed while no scrape is due. Renewing them takes a dozen passes
	// over all nodes, which is too much for every tick of the loop.
	kubeletReportInterval = 2 * time.Second

	// fastScrapeTime is how long a node is scraped at that interval after the first sign of a shortage of CPU, and after a container has
	// got more CPU. It covers two samples of cAdvisor.
	fastScrapeTime = 40 * time.Second
	// A token bucket limits those periods of fast scrapes. A node gets one token per fastScrapeRefill, and holds up to maxFastScrapeTokens.
	// Signs of a shortage may not use the last tokensKeptForRaises, which are for containers that have just got more CPU. So however much
	// the load of its pods varies, a node is scraped only about a quarter more often.
	fastScrapeRefill    = 5 * time.Minute
	maxFastScrapeTokens = 8
	tokensKeptForRaises = 3
)

// kubelet is the state of the scrapes of a node.
type kubelet struct {
	*node

	busy      bool          // a scrape is under way
	urgent    bool          // an OOM kill waits for the next scrape
	began     time.Time     // when the latest scrape began
	phase     time.Time     // regular scrapes are whole intervals after this
	took      time.Duration // how long the last scrape took
	succeeded time.Time     // when a scrape last succeeded
	err       error         // of the last scrape
	missing   series        // the series that the last scrape lacked for any container
	hasQuotas bool          // the last scrape showed the CPU quota of some container

	fastScrapesUntil time.Time
	fastScrapeTokens *rate.Limiter
}

func newKubelet() *kubelet {
	return &kubelet{fastScrapeTokens: rate.NewLimiter(rate.Every(fastScrapeRefill), maxFastScrapeTokens)}
}

// scrapeFastForCPU has the node scraped more often for fastScrapeTime, unless that would leave fewer than reserve tokens in its bucket.
func (k *kubelet) scrapeFastForCPU(reserve float64) {
	if time.Until(k.fastScrapesUntil) >= fastScrapeTime/2 {
		return // It is scraped more often already.
	}
	if k.fastScrapeTokens.Tokens() >= reserve+1 && k.fastScrapeTokens.Allow() {
		k.fastScrapesUntil = time.Now().Add(fastScrapeTime)
	}
}

// newKubeletClient returns a client with the credentials for the API server. It connects to kubelets directly, because the API
// server's proxy takes the right nodes/proxy, which also allows running commands in any pod.
func (c *Config) newKubeletClient() (*http.Client, error) {
	config := rest.CopyConfig(c.Cluster)
	config.ServerName = "" // That name is for the API server's certificate.
	// A kubelet gets one request at a time, so HTTP/2 gains nothing. Its flow control would cost a write for every 4 KiB that are read.
	config.NextProtos = []string{"http/1.1"}
	if c.KubeletInsecureTLS {
		config.Insecure, config.CAFile, config.CAData = true, "", nil
	}
	if c.KubeletCAFile != "" {
		if _, err := secretfile.CertPool(c.KubeletCAFile); err != nil { // For an empty file, client-go would trust the system's CAs.
			return nil, fmt.Errorf("--kubelet-ca: %w", err)
		}
		// Given the file's name, client-go reads it again every five minutes. OpenShift renews this CA every month.
		config.Insecure, config.CAFile, config.CAData = c.KubeletInsecureTLS, c.KubeletCAFile, nil
	}
	config.Wrap(func(base http.RoundTripper) http.RoundTripper {
		return httpguard.New(newGzipTransport(base), httpguard.Limits{Bytes: maxScrapeBytes, Time: scrapeTimeout, Redirects: httpguard.None})
	})
	transport, err := rest.TransportFor(config)
	if err != nil {
		return nil, fmt.Errorf("set up TLS for the kubelets, whose CA must be PEM without a byte-order mark: %w", err)
	}
	return &http.Client{Transport: transport}, nil
}

// gzipTransport asks for compressed answers. Unpacking them is most of the cost of a scrape, and net/http is slower at it.
type gzipTransport struct {
	http.RoundTripper
	base http.RoundTripper
}

func newGzipTransport(base http.RoundTripper) gzipTransport {
	return gzipTransport{gzhttp.Transport(base, gzhttp.TransportEnableZstd(false)), base}
}

// WrappedRoundTripper lets idle connections be closed.
func (t gzipTransport) WrappedRoundTripper() http.RoundTripper { return t.base }

// scrapeKubelets scrapes the nodes that run watched pods until the context ends.
func (s *source) scrapeKubelets(ctx context.Context, client *http.Client) {
	defer utilnet.CloseIdleConnectionsFor(client.Transport)
	var scrapes sync.WaitGroup
	defer scrapes.Wait()
	ticks := time.Tick(200 * time.Millisecond)
	nodes := 0
	var reported time.Time
	for {
		s.mu.Lock()
		due := s.dueKubeletsLocked()
		if len(due) > 0 || time.Since(reported) >= kubeletReportInterval {
			s.reportKubeletsLocked()
			s.reportMissingSeriesLocked()
			reported = time.Now()
		}
		for _, k := range due {
			k.busy, k.urgent, k.began = true, false, time.Now()
			if k.phase.IsZero() {
				k.phase = k.began.Add(-spread(nodes, s.ScrapeInterval))
				nodes++
			}
			address := k.address
			scrapes.Go(func() {
				result, err := fetchScrape(ctx, client, address)
				if ctx.Err() == nil {
					s.takeScrape(k, result, err)
				}
			})
		}
		s.mu.Unlock()
		select {
		case <-ticks:
		case <-s.scrapeWanted:
		case <-ctx.Done():
			return
		}
	}
}

// spread returns the offset within the interval at which the n-th node is scraped. All nodes are first scraped together, and without
// offsets they would keep a core busy at the start of each interval. Multiples of the golden ratio lie evenly apart, however many there
// are.
func spread(n int, interval time.Duration) time.Duration {
	_, share := math.Modf(float64(n) * math.Phi)
	return time.Duration(share * float64(interval))
}

// dueKubeletsLocked returns the kubelets to scrape now, the most overdue first. It leaves out nodes without watched pods, and keeps to the
// limits that are described at maxScrapes.
func (s *source) dueKubeletsLocked() []*kubelet {
	// free is how many more scrapes may start. Urgent scrapes may take it below zero, down to -maxScrapes.
	free, freeForFailing := maxScrapes, maxScrapes/2
	occupy := func(k *kubelet) {
		free--
		if k.err != nil {
			freeForFailing--
		}
	}
	due := map[*kubelet]time.Time{}
	for _, k := range s.cluster.kubelets {
		if k.busy {
			occupy(k)
		} else if next := s.nextScrape(k); len(s.cluster.replicasOn[k.name]) > 0 && next.Before(time.Now()) {
			due[k] = next
		}
	}
	var chosen []*kubelet
	for _, k := range slices.SortedFunc(maps.Keys(due), func(a, b *kubelet) int { return due[a].Compare(due[b]) }) {
		isHeldBack := k.err != nil && freeForFailing <= 0
		mayStart := free > 0 || (k.urgent && free > -maxScrapes)
		if mayStart && !isHeldBack {
			occupy(k)
			chosen = append(chosen, k)
		}
	}
	return chosen
}

// nextScrape returns when a kubelet is due to be scraped. A time in the past means at once.
func (s *source) nextScrape(k *kubelet) time.Time {
	switch {
	case k.urgent, k.began.IsZero():
		return k.began
	case k.began.Before(k.fastScrapesUntil): // A slow kubelet is scraped less often, to leave it time for resizes.
		return k.began.Add(min(s.ScrapeInterval, max(fastScrapeInterval, 2*k.took)))
	default: // This is the first regular time after the latest scrape began.
		return k.phase.Add(k.began.Sub(k.phase).Truncate(s.ScrapeInterval) + s.ScrapeInterval)
	}
}

// scrapeFastForPod has a pod's node scraped more often until r.fastScrapesUntil, which is set while the pod is being resized or is near its
// memory limit. That takes no token.
func (c *cluster) scrapeFastForPod(r *replica) {
	if k := c.kubelets[r.node]; k != nil && r.fastScrapesUntil.After(k.fastScrapesUntil) {
		k.fastScrapesUntil = r.fastScrapesUntil
	}
}

func fetchScrape(ctx context.Context, client *http.Client, address string) (scrape, error) {
	if address == "" {
		return nil, errors.New("the node has no address of a type in --kubelet-address-types")
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+address+"/metrics/cadvisor", http.NoBody)
	if err != nil {
		return nil, err
	}
	response, err := client.Do(request)
	if untrusted, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return nil, fmt.Errorf("%w: pass the kubelets' CA with --kubelet-ca, choose an address in their certificates with "+
			"--kubelet-address-types, or skip the verification with --kubelet-insecure-tls", untrusted)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: run the source where it can reach the nodes, or choose another address with --kubelet-address-types", err)
	}
	defer response.Body.Close()
	switch response.StatusCode {
	case http.StatusOK:
	case http.StatusUnauthorized:
		return nil, errors.New("it does not accept the credentials for the API server: enable authentication.webhook in its configuration")
	case http.StatusForbidden:
		return nil, errors.New("the source may not get nodes/metrics: grant that as in examples/kubernetes/base/source-rbac.yaml")
	default:
		return nil, fmt.Errorf("%s answers %s", request.URL, response.Status)
	}
	result, err := parseScrape(response.Body, time.Now())
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", request.URL, err)
	}
	if len(result) == 0 {
		return nil, fmt.Errorf("%s has no %s", request.URL, workingSetSeries)
	}
	return result, nil
}

// takeScrape turns the result of a scrape into usage and signals. For each pod of the node, it first records the memory limit that is in
// force in the pod's cgroup. For each running container, it then notes which series are missing, and compares the measurement with the
// previous one.
func (s *source) takeScrape(k *kubelet, result scrape, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer wake(s.signaled) // The loop that sends signals may be holding back an OOM kill until this scrape.
	if err != nil && k.err == nil {
		s.Logger.Warn("cannot scrape a kubelet, retrying", "node", k.name, "error", err)
	}
	k.busy, k.took, k.err = false, time.Since(k.began), err
	s.metrics.scrapeSeconds.Observe(k.took.Seconds())
	if err != nil {
		return
	}
	k.succeeded, k.missing, k.hasQuotas = time.Now(), 0, result.hasQuotas()
	for r := range s.cluster.replicasOn[k.name] {
		if m := result[r.uid]; m != nil && m.has.includes(memoryLimitSeries) {
			r.limits.check(int64(m.memoryLimit), k.began)
		}
		if r.forgetStaleLimits() { // A raise of the limit that had been stuck has reached the cgroup.
			s.cluster.markChanged(r.controller.Ref)
		}
		for i, c := range r.containers {
			m := result.container(c.running.id)
			hasDied := m != nil && m.isDead()
			if c.running.id == "" || hasDied {
				continue
			}
			// m is nil if the scrape does not have the container.
			k.missing |= s.checkSeriesLocked(r, i, m)
			if m != nil {
				m.nodeCores = float64(k.inPool.Capacity.CPUMillis) / 1000
				signals, before := r.measure(i, *m, s.started)
				if before != nil { // cAdvisor has measured again since the last scrape.
					s.checkCPULocked(k, r, i, before, m)
					s.notePrivateMemoryLocked(r, i, m)
					s.addUsageLocked(r, i, m.time, r.usage(i, s.ScrapeInterval, s.cluster.autoscalersOfWorkload(s.cluster.workloadOfReplica(r))))
				}
				s.addSignalsLocked(signals)
			}
		}
		s.cluster.scrapeFastForPod(r)
	}
}

// reportKubeletsLocked reports in the source's status the kubelets that have not answered for a minute. Nodes come and go, so that is
// normally a warning. It is a problem only if it leaves the server without any usage.
func (s *source) reportKubeletsLocked() {
	var example *kubelet
	all, failing := 0, 0
	for _, k := range s.cluster.kubelets {
		if len(s.cluster.replicasOn[k.name]) == 0 {
			continue
		}
		all++
		if k.err != nil && time.Since(k.succeeded) > time.Minute {
			failing++
			if example == nil || k.name < example.name {
				example = k
			}
		}
	}
	s.metrics.failingKubelets.Set(float64(failing))
	var problem, warning error
	if example != nil {
		warning = fmt.Errorf("cannot scrape %d of %d kubelets, such as that of %s: %w", failing, all, example.name, example.err)
	}
	if failing == all && !s.SkipUsage {
		problem, warning = warning, nil
	}
	s.Monitor.SetProblem("kubelets", problem)
	s.Monitor.SetWarning("kubelets", warning)
}
