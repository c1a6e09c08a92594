package main

import (
	"cmp"
	"context"
	"io"
	"os/user"

	"github.com/tidemark-project/tidemark/clients/tidemark"
	"github.com/tidemark-project/tidemark/internal/model"
	tidemarkv1 "github.com/tidemark-project/tidemark/proto/tidemark/v1"
)

const outcomePrefix = "SCALING_OUTCOME_"

// reportCmd is `tidemark report`. Normally an agent applies the recommendation for a service (one container of a workload), and tells the
// server the outcome. A person or a script that applies recommendations uses this command to do the same.
type reportCmd struct {
	Services []string `arg:"" name:"service" placeholder:"TENANT/NAME" help:"Services, such as prod/orders-db."`
	Outcome  enumWord `required:"" enum:"APPLIED,REFUSED,FAILED,DEFERRED" placeholder:"OUTCOME" help:"What happened: ${enum}."`
	Revision int64    `placeholder:"N" help:"Revision of the recommendation. By default the latest one."`
	Message  string   `short:"m" placeholder:"TEXT" help:"Explanation."`
	namespaceFlag
	clientFlags
}

// Run reports under the name of the user.
func (c *reportCmd) Run(ctx context.Context, stdout io.Writer) error {
	agent := ""
	if login, err := user.Current(); err == nil {
		agent = login.Username
	}
	outcome := tidemarkv1.ScalingOutcome(tidemarkv1.ScalingOutcome_value[outcomePrefix+string(c.Outcome)])
	return c.forEach(ctx, c.Services, func(client *tidemark.Client, service string) error {
		response, err := client.GetRecommendation(ctx, &tidemarkv1.GetRecommendationRequest{Service: service})
		if err != nil {
			return err
		}
		latest := response.GetRecommendation()
		report := &tidemarkv1.ReportScalingRequest{
			Service: service, Revision: cmp.Or(c.Revision, latest.GetRevision()), Outcome: outcome, Message: c.Message, Agent: agent,
		}
		// A recommendation may also size groups, which are additional replicas with a size of their own. The server records a group's new
		// size only if the report lists it. Those sizes are known here only for the latest revision (version) of the recommendation.
		if outcome == tidemarkv1.ScalingOutcome_SCALING_OUTCOME_APPLIED && report.GetRevision() == latest.GetRevision() {
			report.Groups = model.GroupTargets(latest)
		}
		if _, err := client.ReportScaling(ctx, report); err != nil {
			return err
		}
		printLine(stdout, "%s: revision %d reported as %s", service, report.GetRevision(), c.Outcome)
		return nil
	})
}

// deleteCmd is `tidemark delete`, which removes services from the server.
type deleteCmd struct {
	Services []string `arg:"" name:"service" placeholder:"TENANT/NAME" help:"Services, such as prod/orders-db."`
	namespaceFlag
	clientFlags
}

// Run deletes one after the other.
func (c *deleteCmd) Run(ctx context.Context, stdout io.Writer) error {
	return c.forEach(ctx, c.Services, func(client *tidemark.Client, service string) error {
		if _, err := client.DeleteService(ctx, &tidemarkv1.DeleteServiceRequest{Service: service}); err != nil {
			return err
		}
		printLine(stdout, "%s: deleted", service)
		return nil
	})
}
