# Alerts that need attention. There is no Alertmanager here. Prometheus and Grafana show them.
groups:
  - name: wardkeep
    rules:
      - alert: SupervisorDown
        expr: up{job="wardkeep"} == 0
        for: 15s
        annotations:
          summary: "The supervisor does not answer. Nodes restart their own wards meanwhile"
      - alert: NoLeader
        expr: max(wardkeep_leader) == 0
        for: 15s
        annotations:
          summary: "No supervisor leads. Nodes restart their own wards meanwhile. See wardkeep status"
      - alert: NodeNotHealthy
        expr: wardkeep_node_up == 0
        for: 1m
        annotations:
          summary: "Node {{ $labels.node }} is not healthy. See wardkeep explain {{ $labels.node }}"
      - alert: TwoNodesOneName
        expr: wardkeep_node_name_conflict == 1
        annotations:
          summary: "Another process tried to use the name of node {{ $labels.node }} and was refused. See wardkeep status"
      - alert: ClockWrong
        expr: abs(wardkeep_node_clock_ahead_seconds) > 5
        for: 1m
        annotations:
          summary: "The clock of node {{ $labels.node }} differs from the supervisor's by more than 5 s. See wardkeep status"
      - alert: WardQuarantined
        # The last part is for fleets that are too large for series of each ward.
        expr: >-
          sum(wardkeep_ward_gave_up unless on (ward) wardkeep_service_is_affected == 1) > 0
          or (sum(wardkeep_wards{state="quarantined"}) > 0 unless on () wardkeep_ward_gave_up)
        annotations:
          summary: "A ward is quarantined. See wardkeep status"
      - alert: ServiceFailing
        # Only the cause fires, and not the services that call it.
        expr: max by (ward) (wardkeep_service_is_cause) == 1 unless on (ward) wardkeep_ward_gave_up == 1
        for: 15s
        annotations:
          summary: "{{ $labels.ward }} fails, hangs or has become slow. See wardkeep status and wardkeep graph"
      - alert: RestartsInARow
        # Like Bug, it is silent about what a known cause explains.
        expr: >-
          sum by (of, reason) (increase(wardkeep_restarts_total{reason!="operator"}[10m])) > 5
          unless on () max_over_time(ALERTS{alertstate="firing",alertname=~"ServiceFailing|WardQuarantined"}[11m])
        for: 30s
        annotations:
          summary: "More than 5 restarts in 10 minutes ({{ $labels.of }}, {{ $labels.reason }}). See wardkeep events --since 10m"
      - alert: HistoryNotWritten
        expr: wardkeep_history_failing == 1
        annotations:
          summary: "The supervisor cannot write its history. See wardkeep status"
      - alert: Bug
        expr: >-
          increase(wardkeep_errors_total{malformed="true"}[10m]) > 0
          unless on () max_over_time(ALERTS{alertstate="firing",alertname=~"ServiceFailing|WardQuarantined"}[11m])
        for: 30s
        annotations:
          summary: "Malformed errors, which point to bugs. See wardkeep error ls"
