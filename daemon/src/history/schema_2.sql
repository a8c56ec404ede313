-- Events about a group concern all wards in it and in its nested groups, so they are looked up by group.
DROP INDEX event_gave_up;
CREATE INDEX event_of_group ON event(grp) WHERE kind IN ('group_gave_up', 'group_restart', 'group_shut_down');
