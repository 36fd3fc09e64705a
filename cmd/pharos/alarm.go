package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/scloudstack/pharos/internal/api"
	"github.com/scloudstack/pharos/policy"
)

func (a *app) alarmCmd() *cobra.Command {
	return commandGroup(&cobra.Command{
		Use:   "alarm",
		Short: "List and acknowledge alarms",
		Example: `  pharos alarm list
  pharos alarm ack down --reason "INC-7, on it"`,
	}, a.alarmListCmd(), a.alarmAckCmd())
}

func (a *app) alarmListCmd() *cobra.Command {
	return &cobra.Command{
		Use:   "list",
		Short: "List the alarms with the next step for each",
		Example: `  pharos alarm list
  pharos alarm list -o json | jq -e 'all(.ack)'`,
		Args: cobra.NoArgs,
		RunE: a.runWithNode(func(ctx context.Context, c *api.Client, _ []string) error {
			s, err := c.Summary(ctx)
			if err != nil {
				return err
			}
			return a.printResult(s.Problems, func(p *page) {
				if len(s.Problems) == 0 {
					p.linef("No alarms.")
				}
				for _, problem := range s.Problems {
					p.linef("%s", p.paint(bold, problem.Cause))
					p.problem(problem, s.Now)
				}
			})
		}),
	}
}

func (a *app) alarmAckCmd() *cobra.Command {
	order := api.OrderRequest{Kind: policy.KindAck}
	cmd := &cobra.Command{
		Use:   "ack KEY",
		Short: "Acknowledge an alarm, which ends its notifications",
		Long: `No more notifications are sent about the alarm. It stays in the list until its
cause is fixed. All nodes show the acknowledgment.`,
		Example: `  pharos alarm ack down --reason "INC-7, on it"
  pharos alarm ack down --clear`,
		Args:              requireArgs("KEY"),
		ValidArgsFunction: a.complete(problemKeys),
		RunE: func(cmd *cobra.Command, args []string) error {
			order.Key = args[0]
			return a.giveOrder(cmd.Context(), order)
		},
	}
	cmd.Flags().StringVarP(&order.Reason, "reason", "r", "", "`reason`, shown with the alarm")
	addWait(cmd, &order)
	cmd.Flags().BoolVar(&order.Clear, "clear", false, "remove the acknowledgment")
	return cmd
}
