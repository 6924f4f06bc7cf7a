export const Replication = () => null;
export const ReplicationStatus = () => null;
