CREATE TABLE `bills` (
  `cents` bigint(20) DEFAULT NULL,
  `content` text DEFAULT NULL
) ENGINE=InnoDB DEFAULT CHARSET=latin1 COLLATE=latin1_swedish_ci;
CREATE TABLE `tenure_dead_letter` (
  `group_name` varbinary(255) NOT NULL,
  `id` varbinary(255) NOT NULL,
  `topic` varbinary(255) NOT NULL,
  `partition_index` bigint(20) NOT NULL,
  `record_offset` bigint(20) NOT NULL,
  `timestamp_ms` bigint(20) DEFAULT NULL,
  `record_key` longblob DEFAULT NULL,
  `record_value` longblob DEFAULT NULL,
  `headers` longtext NOT NULL,
  `reason` longtext NOT NULL,
  `rejected_at` datetime NOT NULL DEFAULT current_timestamp(),
  PRIMARY KEY (`group_name`,`id`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci;
INSERT INTO `tenure_dead_letter` VALUES
(0x73686F702F736B6970,0x50634434496D6954514669466D477A386D5834477A772F302F31,0x6F7264657273,0,1,1799565112099,NULL,0x32,'[]','skipped by operator: test','2027-01-10 07:11:54');
CREATE TABLE `tenure_deferred` (
  `group_name` varbinary(255) NOT NULL,
  `id` varbinary(255) NOT NULL,
  `topic` varbinary(255) NOT NULL,
  `partition_index` bigint(20) NOT NULL,
  `record_offset` bigint(20) NOT NULL,
  `timestamp_ms` bigint(20) DEFAULT NULL,
  `record_key` longblob DEFAULT NULL,
  `record_value` longblob DEFAULT NULL,
  `headers` longtext NOT NULL,
  `reason` longtext NOT NULL,
  `attempts` bigint(20) NOT NULL,
  `has_failed` tinyint(1) NOT NULL,
  `due_ms` bigint(20) NOT NULL,
  PRIMARY KEY (`group_name`,`id`),
  KEY `tenure_deferred_due` (`group_name`,`topic`,`partition_index`,`due_ms`,`record_offset`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci;
CREATE TABLE `tenure_fence` (
  `resource` varbinary(1024) NOT NULL,
  `epoch` bigint(20) NOT NULL CHECK (`epoch` > 0),
  `holder` varbinary(255) NOT NULL,
  `next_offset` bigint(20) DEFAULT NULL CHECK (`next_offset` >= 0),
  `sequence` bigint(20) NOT NULL DEFAULT 0,
  `displaced` bigint(20) DEFAULT NULL,
  PRIMARY KEY (`resource`)
) ENGINE=InnoDB DEFAULT CHARSET=latin1 COLLATE=latin1_swedish_ci;
INSERT INTO `tenure_fence` VALUES
(0x73686F702F50634434496D6954514669466D477A386D5834477A772F30,3685509349552129,0x6D2D31363632333861366231376137656234,3,4,3685509349552128);
CREATE TABLE `tenure_fence_leader_epoch` (
  `resource` varbinary(1024) NOT NULL,
  `next_offset` bigint(20) NOT NULL,
  `leader_epoch` int(11) DEFAULT NULL,
  PRIMARY KEY (`resource`)
) ENGINE=InnoDB DEFAULT CHARSET=latin1 COLLATE=latin1_swedish_ci;
INSERT INTO `tenure_fence_leader_epoch` VALUES
(0x73686F702F50634434496D6954514669466D477A386D5834477A772F30,3,0);
CREATE TABLE `tenure_retried` (
  `group_name` varbinary(255) NOT NULL,
  `topic_id` varbinary(255) NOT NULL,
  `partition_index` bigint(20) NOT NULL,
  `epoch` bigint(20) NOT NULL,
  `first_offset` bigint(20) NOT NULL,
  `last_offset` bigint(20) NOT NULL,
  `record_count` bigint(20) NOT NULL,
  PRIMARY KEY (`group_name`,`topic_id`,`partition_index`,`epoch`)
) ENGINE=InnoDB DEFAULT CHARSET=latin1 COLLATE=latin1_swedish_ci;
CREATE TABLE `tenure_schema` (
  `digest` varchar(32) NOT NULL,
  PRIMARY KEY (`digest`)
) ENGINE=InnoDB DEFAULT CHARSET=latin1 COLLATE=latin1_swedish_ci;
INSERT INTO `tenure_schema` VALUES
('3cf8984a4c6fdb0f9bbdea085daf923a');
